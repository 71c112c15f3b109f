// Package netsim simulates a network for tests: Segment carries datagrams, and Net carries TCP connections.
// Both work in virtual time.
package netsim

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"pace-node/internal/util/async"
)

const (
	// streamBuffer is what one direction of a connection holds before a writer waits: a small kernel socket buffer.
	streamBuffer = 64 << 10
	// firstEphemeral is the first port that a dialer's end gets, as on Linux.
	firstEphemeral = 32768
	lastPort       = 65535
)

// Net is an in-memory TCP network of machines with one address each.
type Net struct {
	mu        sync.Mutex
	listeners map[netip.AddrPort]*streamListener
	conns     map[*streamConn]struct{}
	names     map[string]netip.Addr
	separated func(a, b netip.Addr) bool
	dropped   func(from netip.Addr, to netip.AddrPort) bool
	route     func(from, to netip.Addr) *Link
	frozen    map[netip.Addr]bool
	absent    map[netip.Addr]bool // addresses that their machine does not have yet
	changed   chan struct{}       // closed and replaced on each change, to wake dialers
	port      uint16
	dials     uint64
	buffer    int // see SetBuffer

	roundTrips func(a, b netip.Addr) time.Duration
}

// NewNet returns a network without partitions.
func NewNet() *Net {
	return &Net{
		listeners: map[netip.AddrPort]*streamListener{},
		conns:     map[*streamConn]struct{}{},
		names:     map[string]netip.Addr{},
		frozen:    map[netip.Addr]bool{},
		absent:    map[netip.Addr]bool{},
		changed:   make(chan struct{}),
		port:      firstEphemeral,
		buffer:    streamBuffer,
	}
}

// SetBuffer replaces streamBuffer. A connection needs a larger one to fill a fast Link that has a long queue.
func (n *Net) SetBuffer(size int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.buffer = size
}

// Name makes a host name resolve to addr for every dialer.
func (n *Net) Name(name string, addr netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names[name] = addr
}

// Unname makes a host name unknown again.
func (n *Net) Unname(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.names, name)
}

// Partition separates the addresses for which f is true; nil ends the partition. f must be symmetric.
// A separated connection delays its data, and fails after transport.DeadPeerTimeout, or later if it is quiet.
func (n *Net) Partition(f func(a, b netip.Addr) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.separated = f
	n.notify()
}

// Firewall drops the new connections for which f is true. Open connections go on.
func (n *Net) Firewall(f func(from netip.Addr, to netip.AddrPort) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.dropped = f
}

// Freeze makes the program at addr look stopped: no data moves, but its kernel keeps the connections alive.
func (n *Net) Freeze(addr netip.Addr, frozen bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.frozen[addr] = frozen
	n.notify()
}

// Assign gives addr to its machine, or takes it away. Without it, dials fail at once and nothing arrives.
func (n *Net) Assign(addr netip.Addr, assigned bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.absent[addr] = !assigned
	n.notify()
}

// Cut resets every connection between a and b; both ends see "connection reset by peer".
func (n *Net) Cut(a, b netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.local.Addr() == a && c.remote.Addr() == b || c.local.Addr() == b && c.remote.Addr() == a {
			c.fail(syscall.ECONNRESET)
		}
	}
	n.notify()
}

// Vanish cuts the power at addr. Its peers notice only by timeout, or when it listens or dials again.
func (n *Net) Vanish(addr netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for at, l := range n.listeners {
		if at.Addr() == addr {
			l.shut()
		}
	}
	for c := range n.conns {
		if c.local.Addr() == addr {
			c.fail(net.ErrClosed)
			c.peer.peerOff = true
		}
	}
	n.notify()
}

// Dials returns how many dials were begun.
func (n *Net) Dials() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.dials
}

// notify wakes all blocked calls. The caller holds mu.
func (n *Net) notify() {
	close(n.changed)
	n.changed = make(chan struct{})
	for c := range n.conns {
		c.updateKeepAlive()
		c.in.cond.Broadcast()
		c.out.cond.Broadcast()
	}
}

// powerOn makes addr answer with a reset on the connections that it had before Vanish. The caller holds mu.
func (n *Net) powerOn(addr netip.Addr) {
	for c := range n.conns {
		if c.peerOff && c.remote.Addr() == addr {
			c.peerForgot = true
			c.updateKeepAlive()
		}
	}
}

// apart reports whether nothing passes between a and b. The caller holds mu.
func (n *Net) apart(a, b netip.Addr) bool {
	return a != b && (n.absent[a] || n.absent[b] || n.separated != nil && n.separated(a, b))
}

// Listen opens addr, which must name one address; port 0 picks a free one.
func (n *Net) Listen(addr netip.AddrPort) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if addr.Port() == 0 {
		addr = n.ephemeral(addr.Addr())
	}
	if _, taken := n.listeners[addr]; taken {
		return nil, opError("listen", netip.AddrPort{}, addr, os.NewSyscallError("bind", syscall.EADDRINUSE))
	}
	n.powerOn(addr.Addr())
	l := &streamListener{net: n, at: addr}
	l.cond.L = &n.mu
	n.listeners[addr] = l
	n.notify()
	return l, nil
}

// ephemeral returns an unused address of a. The caller holds mu.
func (n *Net) ephemeral(a netip.Addr) netip.AddrPort {
	for {
		at := netip.AddrPortFrom(a, n.port)
		if n.port++; n.port == lastPort {
			n.port = firstEphemeral
		}
		if _, taken := n.listeners[at]; !taken {
			return at
		}
	}
}

// Dialer returns the dial function of the machine at from. A dial across a partition blocks until ctx ends.
func (n *Net) Dialer(from netip.Addr) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		to, err := n.resolve(addr)
		if err != nil {
			return nil, &net.OpError{Op: "dial", Net: network, Err: err}
		}
		n.mu.Lock()
		n.dials++
		roundTrip := n.roundTrip(from, to.Addr())
		n.mu.Unlock()
		if roundTrip > 0 {
			async.Sleep(ctx, roundTrip)
		}

		for {
			if err := ctx.Err(); err != nil {
				return nil, opError("dial", netip.AddrPort{}, to, err)
			}
			n.mu.Lock()
			if n.absent[from] {
				n.mu.Unlock()
				return nil, opError("dial", netip.AddrPort{}, to, os.NewSyscallError("connect", syscall.ENETUNREACH))
			}
			dropped := n.dropped != nil && n.dropped(from, to)
			if !n.apart(from, to.Addr()) && !dropped && !n.frozen[from] {
				c, err := n.connect(from, to)
				n.mu.Unlock()
				return c, err
			}
			changed := n.changed
			n.mu.Unlock()
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}
}

// connect makes the two ends. The caller holds mu.
func (n *Net) connect(from netip.Addr, to netip.AddrPort) (net.Conn, error) {
	n.powerOn(from)
	l := n.listeners[to]
	if l == nil {
		return nil, opError("dial", netip.AddrPort{}, to, os.NewSyscallError("connect", syscall.ECONNREFUSED))
	}
	at := n.ephemeral(from)
	near, far := &streamConn{net: n, local: at, remote: to}, &streamConn{net: n, local: to, remote: at}
	near.in, near.out = newHalf(&n.mu), newHalf(&n.mu)
	far.in, far.out = near.out, near.in
	near.peer, far.peer = far, near
	n.conns[near], n.conns[far] = struct{}{}, struct{}{}
	l.waiting = append(l.waiting, far)
	l.cond.Signal()
	return near, nil
}

func (n *Net) resolve(addr string) (netip.AddrPort, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return netip.AddrPort{}, err
	}
	n.mu.Lock()
	a, known := n.names[host]
	n.mu.Unlock()
	if !known {
		if a, err = netip.ParseAddr(host); err != nil {
			return netip.AddrPort{}, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
		}
	}
	var p uint16
	if _, err := fmt.Sscanf(port, "%d", &p); err != nil {
		return netip.AddrPort{}, fmt.Errorf("port %q: %w", port, err)
	}
	return netip.AddrPortFrom(a.Unmap(), p), nil
}

// streamListener is one listening address.
type streamListener struct {
	net     *Net
	at      netip.AddrPort
	cond    sync.Cond // on net.mu
	waiting []*streamConn
	closed  bool
}

// Accept implements net.Listener.
func (l *streamListener) Accept() (net.Conn, error) {
	l.net.mu.Lock()
	defer l.net.mu.Unlock()
	for !l.closed && len(l.waiting) == 0 {
		l.cond.Wait()
	}
	if l.closed {
		return nil, opError("accept", netip.AddrPort{}, l.at, net.ErrClosed)
	}
	c := l.waiting[0]
	l.waiting = l.waiting[1:]
	return c, nil
}

// Close implements net.Listener; connections that nobody accepted are reset.
func (l *streamListener) Close() error {
	l.net.mu.Lock()
	defer l.net.mu.Unlock()
	if l.closed {
		return opError("close", netip.AddrPort{}, l.at, net.ErrClosed)
	}
	l.shut()
	return nil
}

// shut closes the listener. The caller holds net.mu.
func (l *streamListener) shut() {
	l.closed = true
	delete(l.net.listeners, l.at)
	for _, c := range l.waiting {
		for _, end := range []*streamConn{c, c.peer} {
			end.fail(syscall.ECONNRESET)
		}
	}
	l.waiting = nil
	l.cond.Broadcast()
}

// Addr implements net.Listener; it is a *net.TCPAddr.
func (l *streamListener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.at) }

func opError(op string, from, to netip.AddrPort, err error) error {
	e := &net.OpError{Op: op, Net: "tcp", Err: err}
	if from.IsValid() {
		e.Source = net.TCPAddrFromAddrPort(from)
	}
	if to.IsValid() {
		e.Addr = net.TCPAddrFromAddrPort(to)
	}
	return e
}
