package machine

import (
	"context"
	"net"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/transport"
)

// Dial opens a session to another machine's 0xFC endpoint under this machine's key. No Hello is said on it: that
// is the node's word, and a second session of one key that says it looks like a copied identity.
func (m *Machine) Dial(ctx context.Context, endpoint string) (api.Transport, error) {
	_, key, err := m.readKey()
	if err != nil {
		return nil, noKey(err)
	}
	hub := transport.NewHub(transport.HubConfig{Key: key, Handler: nothing{}})
	s, err := hub.Dial(ctx, endpoint, nil)
	if err != nil {
		hub.Close()
		return nil, err
	}
	return &schedulerSession{hub, s}, nil
}

// noKey is a failure of this machine, not of the other one.
func noKey(err error) error {
	return &api.Failure{Code: "failed",
		Reason: "cannot load this machine's key to contact the other machine: " + err.Error(),
		Remedy: "Run this on a voter, as an administrator.", Exit: config.ExitFailed}
}

// schedulerSession is the one session of a verb.
type schedulerSession struct {
	hub     *transport.Hub
	session *transport.Session
}

// Open implements api.Transport.
func (s *schedulerSession) Open(ctx context.Context) (net.Conn, error) { return s.session.Open(ctx) }

// Close implements api.Transport.
func (s *schedulerSession) Close() error {
	s.hub.Close()
	return nil
}

// nothing serves nothing: a verb asks, and a stream that the other end opens is closed without an answer.
type nothing struct{}

// ServeStream implements transport.Handler.
func (nothing) ServeStream(context.Context, *transport.Session, net.Conn) {}

// SessionOpened implements transport.Handler.
func (nothing) SessionOpened(*transport.Session) {}

// SessionClosed implements transport.Handler.
func (nothing) SessionClosed(*transport.Session, error) {}
