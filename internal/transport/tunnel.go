package transport

// A tunnel is a TLS connection of its own, from a machine to a voter. It carries one ssh login.
// The machine also has a session with that voter: the connection for its requests, on the same port. A login cannot
// use the session, because a large file copy would exceed the session's quota of bytes, and delay its pings.
//
// For example, an operator logs in to birch through the voter alder. birch may be behind NAT, so birch must dial.
// alder calls AwaitTunnel, and sends birch a ticket. birch calls DialTunnel with that ticket.

import (
	"context"
	"crypto/rand"
	"io"
	"net"
	"sync"
	"time"

	"pace-node/internal/format/identity"
)

// Ticket tells a voter which login a tunnel belongs to. It is random, and works once.
type Ticket [16]byte

// tunnelKeepAlive finds a dead peer within two minutes, and keeps NAT routers from forgetting an idle login.
var tunnelKeepAlive = net.KeepAliveConfig{Enable: true, Idle: time.Minute, Interval: 15 * time.Second, Count: 4}

// expectedTunnel names a tunnel that this node waits for. Only the machine with that key can use the ticket.
type expectedTunnel struct {
	key    identity.PublicKey
	ticket Ticket
}

// AwaitTunnel returns a tunnel from the machine with the given key. It calls send, which must pass the ticket to that
// machine. ctx limits only the wait, and not the life of the tunnel.
func (h *Hub) AwaitTunnel(ctx context.Context, key identity.PublicKey, send func(Ticket) error) (net.Conn, error) {
	expected := expectedTunnel{key: key}
	rand.Read(expected.ticket[:])

	arrived := make(chan net.Conn, 1)
	h.mu.Lock()
	h.tunnels[expected] = arrived
	h.mu.Unlock()

	defer func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.tunnels, expected)
		if len(arrived) > 0 { // The tunnel arrived after this function gave up, so nobody else will close it.
			(<-arrived).Close()
		}
	}()

	if err := send(expected.ticket); err != nil {
		return nil, err
	}
	select {
	case tunnel := <-arrived:
		return tunnel, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// DialTunnel opens a tunnel to the voter with the given key, which waits for it in AwaitTunnel.
func (h *Hub) DialTunnel(ctx context.Context, endpoint string, key identity.PublicKey, t Ticket) (net.Conn, error) {
	conn, err := h.dialOut(ctx, ProtocolTunnel, endpoint, &key)
	if err != nil {
		return nil, err
	}
	if _, err := conn.Write(t[:]); err != nil {
		conn.Close()
		return nil, err
	}
	allowStalls(conn.socket)
	return conn, nil
}

// acceptTunnel reads the ticket of an inbound tunnel, and passes the tunnel to AwaitTunnel.
func (h *Hub) acceptTunnel(ctx context.Context, conn keyConn) error {
	expected := expectedTunnel{key: conn.key}
	// ReadFull takes no context, so close the connection to interrupt it. stop returns false if that has happened.
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	_, err := io.ReadFull(conn, expected.ticket[:])
	interrupted := !stop()
	if interrupted || err != nil {
		return refuseTicket
	}
	allowStalls(conn.socket)

	h.mu.Lock()
	defer h.mu.Unlock()
	arrived := h.tunnels[expected]
	if arrived == nil {
		return refuseTicket
	}
	delete(h.tunnels, expected)
	arrived <- conn // This cannot block while h.mu is held: the channel has room for one, and a ticket works once.
	return nil
}

// allowStalls lets a connection survive while the other end is alive but does not read, such as an scp that was
// suspended with Ctrl-Z. Normally the kernel closes a connection whose data cannot be delivered for DeadPeerTimeout,
// and Linux does so in this case too. allowStalls removes that timeout, and finds a dead peer with tunnelKeepAlive.
func allowStalls(conn net.Conn) {
	limitRetransmits(conn, 0)            // the system's default
	if socket, ok := conn.(prober); ok { // a TCP connection, real or simulated
		_ = socket.SetKeepAliveConfig(tunnelKeepAlive)
	}
}

// Splice copies bytes between two connections, until either one ends or ctx ends. Then it closes both.
// It holds only one buffer for each direction, so a slow reader slows down the writer.
func Splice(ctx context.Context, a, b io.ReadWriteCloser) {
	closeBoth := sync.OnceFunc(func() {
		a.Close()
		b.Close()
	})
	stopWatching := context.AfterFunc(ctx, closeBoth)
	defer stopWatching()

	var copies sync.WaitGroup
	copyAndClose := func(to io.Writer, from io.Reader) {
		_, _ = io.Copy(to, from) // After an error, the programs at both ends notice that data is missing.
		closeBoth()
	}
	copies.Go(func() { copyAndClose(a, b) })
	copies.Go(func() { copyAndClose(b, a) })
	copies.Wait()
}
