package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

// RaftConfig configures a RaftLayer. Its functions must not block.
type RaftConfig struct {
	Key             identity.PrivateKey
	NodeID, FleetID string
	Listen          net.Listener        // closed with the layer
	Dialer          Dialer              // optional
	Logger          *slog.Logger        // optional
	Refused         func(reason string) // optional: counts refusals

	// Epoch returns the recovery epoch, which rises each time the fleet is recovered from a lost majority.
	// Connections from another epoch are refused. Nil means 0.
	Epoch func() uint64
	// Guard checks an inbound connection. h.Source is the id that the dialing machine claims, and peer is its key from
	// the TLS handshake. Guard returns an error unless that id has that key, and takes part in consensus.
	Guard func(h wire.RaftStreamHeader, peer identity.PublicKey) error
	// Keep checks an outbound connection to the node with the id target. If it returns an error, Recheck closes the
	// connection. Keep is optional.
	Keep func(target string, key identity.PublicKey) error
	// Resolve returns a node's key and endpoints, best first.
	Resolve func(id string) (endpoints []string, key identity.PublicKey, err error)
}

// RaftLayer authenticates the connections between voters, because the raft library trusts every connection.
// After the TLS handshake, the dialing voter sends a header that names the fleet, both nodes and the epoch.
type RaftLayer struct {
	*port // accepts and dials the TLS connections, and has the layer's ctx and log

	cfg   RaftConfig
	ready chan net.Conn // passes checked inbound connections to Accept

	mu      sync.Mutex
	conns   map[*raftConn]struct{}
	reached map[string]string // the last working endpoint, by node id
}

type raftConn struct {
	keyConn
	layer  *RaftLayer
	header wire.RaftStreamHeader
}

func (c *raftConn) Close() error {
	c.layer.mu.Lock()
	defer c.layer.mu.Unlock()
	delete(c.layer.conns, c)
	return c.keyConn.Close()
}

// NewRaftLayer starts accepting connections. The caller must close the layer.
func NewRaftLayer(cfg RaftConfig) *RaftLayer {
	if cfg.Epoch == nil {
		cfg.Epoch = func() uint64 { return 0 }
	}

	l := &RaftLayer{
		port:    newPort(TLSConfig(cfg.Key, ProtocolRaft, nil), cfg.Dialer, cfg.Logger, cfg.Refused, maxRaftHandshakes),
		cfg:     cfg,
		ready:   make(chan net.Conn),
		conns:   map[*raftConn]struct{}{},
		reached: map[string]string{},
	}

	l.spawn(func() {
		if err := l.serve(cfg.Listen, l.handleInbound); err != nil {
			l.log.Warn("listener", "The voter port stopped listening. Restart pace-node to reopen it", "error", err)
		}
	})
	return l
}

// Addr returns the listener's address.
func (l *RaftLayer) Addr() net.Addr { return l.cfg.Listen.Addr() }

// Accept returns the next connection from a voter, or ErrClosed.
func (l *RaftLayer) Accept() (net.Conn, error) {
	select {
	case conn := <-l.ready:
		return conn, nil
	case <-l.ctx.Done():
		return nil, ErrClosed
	}
}

// Close closes the listener and all connections.
func (l *RaftLayer) Close() error {
	l.stop()
	for _, c := range l.openConns() {
		c.Close()
	}
	return nil
}

// Recheck closes the connections that Guard or Keep now refuse. Call it when the voters change.
func (l *RaftLayer) Recheck() {
	for _, conn := range l.openConns() {
		var err error
		inbound := conn.header.Target == l.cfg.NodeID
		if inbound {
			err = l.guard(conn)
		} else if l.cfg.Keep != nil {
			err = l.cfg.Keep(conn.header.Target, conn.key)
		}

		if err != nil {
			l.recordRefusal(addrPort(conn.RemoteAddr()), err)
			conn.Close()
		}
	}
}

// Drop takes a session on the fleet port that has stopped responding. It closes the raft connections to the same
// machine between the same two addresses. Raft then need not wait for its own timeout on that path.
func (l *RaftLayer) Drop(dead *Session) {
	for _, conn := range l.openConns() {
		sameLocal := addrPort(conn.LocalAddr()).Addr() == dead.LocalAddr().Addr()
		sameRemote := addrPort(conn.RemoteAddr()).Addr() == dead.remote.Addr()
		if conn.key == dead.key && sameLocal && sameRemote {
			conn.Close()
		}
	}
}

// openConns returns the connections that are not closed yet.
func (l *RaftLayer) openConns() []*raftConn {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.conns))
}

// track registers c for Recheck and Close. It fails if the layer is closed already.
// c is registered even then, so the caller must close c, which also removes it.
func (l *RaftLayer) track(c *raftConn) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns[c] = struct{}{}
	return context.Cause(l.ctx)
}

// Dial connects to a node. It tries the endpoints from Resolve in turn.
// If the endpoint that worked last time is not among those, Dial tries it at the end.
func (l *RaftLayer) Dial(ctx context.Context, id string) (net.Conn, error) {
	endpoints, key, err := l.cfg.Resolve(id)
	if err != nil {
		return nil, fmt.Errorf("connect to voter %s: %w", wire.Printable(id), err)
	}

	l.mu.Lock()
	if last := l.reached[id]; last != "" && !slices.Contains(endpoints, last) {
		endpoints = append(slices.Clip(endpoints), last) // Clip forces a copy, so Resolve's slice stays unchanged.
	}
	l.mu.Unlock()

	err = errors.New("its address is unknown")
	for i, endpoint := range endpoints {
		timeout := raftEndpointTimeout // shorter than dialTimeout, while another endpoint is left to try
		if i == len(endpoints)-1 {
			timeout = dialTimeout
		}

		attempt, cancel := context.WithTimeout(ctx, timeout)
		var conn keyConn
		conn, err = l.dialWith(attempt, l.openDirectly, ProtocolRaft, endpoint, &key)
		cancel()
		if err == nil {
			return l.introduce(conn, id, endpoint)
		}
	}
	return nil, fmt.Errorf("connect to voter %s: %w", wire.Printable(id), err)
}

// introduce sends the header on a new outbound connection, and remembers the endpoint for the next Dial.
func (l *RaftLayer) introduce(conn keyConn, id, endpoint string) (net.Conn, error) {
	l.mu.Lock()
	l.reached[id] = endpoint
	l.mu.Unlock()

	header := wire.RaftStreamHeader{FleetID: l.cfg.FleetID, Source: l.cfg.NodeID, Target: id, Epoch: l.cfg.Epoch()}
	tracked := &raftConn{keyConn: conn, layer: l, header: header}
	err := l.track(tracked)
	if err == nil {
		_, err = tracked.Write(header.Append(nil))
	}
	if err != nil {
		tracked.Close()
		return nil, err
	}
	return tracked, nil
}

// handleInbound checks the header of an inbound connection, and passes the connection to Accept.
func (l *RaftLayer) handleInbound(ctx context.Context, conn keyConn) error {
	// A read takes no context, so close the connection if ctx ends. stop returns false if that has happened.
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	header, err := readRaftHeader(conn)
	interrupted := !stop()

	switch {
	case interrupted || err != nil:
		return refuseRaftHeader
	case header.FleetID != l.cfg.FleetID || header.Target != l.cfg.NodeID:
		return refuseRaftTarget
	case header.Source == l.cfg.NodeID: // A node never dials itself.
		return refuseRaftTarget
	case header.Epoch != l.cfg.Epoch():
		return refuseRaftEpoch
	}

	// Track first, so that a concurrent Recheck cannot miss the connection.
	tracked := &raftConn{keyConn: conn, layer: l, header: header}
	err = l.track(tracked)
	if err == nil {
		err = l.guard(tracked)
	}
	if err != nil {
		tracked.Close()
		return err
	}

	select {
	case l.ready <- tracked:
		return nil
	case <-ctx.Done():
		tracked.Close()
		return context.Cause(ctx)
	}
}

func (l *RaftLayer) guard(c *raftConn) error {
	if err := l.cfg.Guard(c.header, c.key); err != nil {
		return fmt.Errorf("%w: %w", refuseRaftGuard, err)
	}
	return nil
}

// readRaftHeader reads exactly the header's four fields, because the next byte belongs to raft.
// Each field starts with its length. The fields are three ids and the epoch, so none is longer than an id.
func readRaftHeader(r io.Reader) (wire.RaftStreamHeader, error) {
	var raw []byte
	for range 4 {
		var length uint32
		err := binary.Read(r, binary.BigEndian, &length)
		if err != nil || length > wire.MaxID {
			return wire.RaftStreamHeader{}, wire.ErrMalformed
		}
		field, err := ReadBody(r, int(length))
		if err != nil {
			return wire.RaftStreamHeader{}, err
		}
		raw = wire.AppendField(raw, field)
	}
	return wire.DecodeRaftStreamHeader(raw)
}
