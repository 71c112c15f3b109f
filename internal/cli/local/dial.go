package local

import (
	"context"

	"pace-node/internal/api"
	"pace-node/internal/machine/config"
	"pace-node/internal/transport"
)

// CanDial reports whether this account can read the machine's private key, which Dial needs.
// Membership in the group pace-admin does not give that right.
func (m *Machine) CanDial() bool {
	_, _, err := m.readKey()
	return err == nil
}

// Dial connects to another machine with this machine's key. It accepts any key from the other machine, so the
// caller must check that key, which Connection.Peer returns.
//
// Dial skips the Hello request, with which nodes introduce themselves. This machine's node may already have sent one,
// and a second Hello with the same key would look as if somebody had copied this machine.
func (m *Machine) Dial(ctx context.Context, endpoint string) (*Connection, error) {
	_, key, err := m.readKey()
	if err != nil {
		return nil, &api.Failure{Code: api.CodeFailed,
			Reason: "cannot load this machine's key to contact the other machine: " + err.Error(),
			Remedy: "Run this on a voter, as an administrator.", Exit: config.ExitFailed}
	}
	hub := transport.NewHub(transport.HubConfig{Key: key, Proxy: m.Proxy()})
	session, err := hub.Dial(ctx, endpoint, nil) // nil accepts any key.
	if err != nil {
		hub.Close()
		return nil, err
	}
	return &Connection{Session: session, hub: hub}, nil
}

// Connection is a TLS session to another machine, with the transport.Hub that was created only for this session.
type Connection struct {
	*transport.Session
	hub *transport.Hub
}

// Close ends the session.
func (c *Connection) Close() { c.hub.Close() }
