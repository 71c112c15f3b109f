package netsim

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"pace-node/internal/transport"
	"pace-node/internal/transport/interfaces"
)

const (
	// segmentBits is the prefix that every port of a segment reports.
	segmentBits = 16
	// segmentQueue is what a port holds before it drops, as a socket's buffer does.
	segmentQueue = 256
)

// Knobs is what a segment does to each datagram. The zero value delivers each
// one once and at once.
type Knobs struct {
	Loss               float64 // share of copies that vanish, 0..1
	Duplicate          float64 // share of datagrams that arrive twice, 0..1
	MinDelay, MaxDelay time.Duration
}

// Frame is a datagram on the segment.
type Frame struct {
	From, To  netip.AddrPort
	Broadcast bool // to every listener on To.Port(), the sender's own too
	Bytes     []byte
}

// Segment is one broadcast domain. Its random choices depend only on the seed and the order of frames.
type Segment struct {
	mu        sync.Mutex
	random    *rand.Rand
	knobs     Knobs
	separated func(a, b netip.Addr) bool
	hostile   func(Frame) []Frame
	absent    map[netip.Addr]bool // addresses that their machine does not have yet
	ports     []*Port
	nextPort  uint16
	closed    bool
}

// NewSegment returns an empty segment that loses nothing.
func NewSegment(seed uint64) *Segment {
	return &Segment{random: rand.New(rand.NewPCG(seed, seed)), absent: map[netip.Addr]bool{}, nextPort: firstEphemeral}
}

// Set changes the loss, duplication and delay of later frames.
func (s *Segment) Set(k Knobs) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.knobs = k
}

// Partition separates the addresses for which f is true, until the next call;
// nil heals everything. f must be symmetric and must not call the segment.
func (s *Segment) Partition(f func(a, b netip.Addr) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.separated = f
}

// Assign gives addr to its machine, or takes it away. Without it, nothing is sent or received. Relist notices.
func (s *Segment) Assign(addr netip.Addr, assigned bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.absent[addr] = !assigned
}

// Hostile lets f replace each sent frame with any frames. f must not call the segment; nil removes it.
func (s *Segment) Hostile(f func(Frame) []Frame) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hostile = f
}

// Inject puts a frame on the segment under any source address.
func (s *Segment) Inject(f Frame) {
	f.Bytes = bytes.Clone(f.Bytes)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.transmit(f)
}

// Close closes every port and drops what is on its way.
func (s *Segment) Close() {
	s.mu.Lock()
	s.closed = true
	ports := slices.Clone(s.ports)
	s.mu.Unlock()
	for _, p := range ports {
		_ = p.Close()
	}
}

// Attach opens the discovery sockets of a node at addr. Several nodes may share addr and listenPort.
func (s *Segment) Attach(addr netip.Addr, listenPort uint16) *Port {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := &Port{
		segment: s, listener: netip.AddrPortFrom(addr.Unmap(), listenPort),
		answering: netip.AddrPortFrom(addr.Unmap(), s.nextPort),
		received:  make(chan transport.Received, segmentQueue), up: true, listed: true,
		addressed: !s.absent[addr.Unmap()],
	}
	s.nextPort++
	s.ports = append(s.ports, p)
	return p
}

func (s *Segment) send(f Frame) {
	f.Bytes = bytes.Clone(f.Bytes)
	s.mu.Lock()
	defer s.mu.Unlock()
	frames := []Frame{f}
	if s.hostile != nil {
		frames = s.hostile(f)
	}
	for _, f := range frames {
		s.transmit(f)
	}
}

// transmit drops, duplicates or delays a frame for each receiver. The lock is held.
func (s *Segment) transmit(f Frame) {
	if s.closed {
		return
	}
	for _, to := range s.receivers(f) {
		copies := 1
		if s.random.Float64() < s.knobs.Duplicate {
			copies = 2
		}
		for range copies {
			separated := s.separated != nil && s.separated(f.From.Addr(), to.port.listener.Addr())
			if !separated && s.random.Float64() >= s.knobs.Loss {
				s.deliverIn(s.delay(), to, f)
			}
		}
	}
}

func (s *Segment) delay() time.Duration {
	spread := s.knobs.MaxDelay - s.knobs.MinDelay
	if spread <= 0 {
		return s.knobs.MinDelay
	}
	return s.knobs.MinDelay + time.Duration(s.random.Int64N(int64(spread)+1))
}

type receiver struct {
	port      *Port
	answering bool
}

// receivers returns the sockets that get a frame. A unicast to a shared listener reaches the last bound, as on Linux.
func (s *Segment) receivers(f Frame) (out []receiver) {
	for i := len(s.ports) - 1; i >= 0; i-- {
		p := s.ports[i]
		switch {
		case f.Broadcast && p.listener.Port() == f.To.Port():
			out = append(out, receiver{p, false})
		case f.Broadcast:
		case p.answering == f.To:
			return []receiver{{p, true}}
		case p.listener == f.To:
			return []receiver{{p, false}}
		}
	}
	slices.Reverse(out) // in the order of attachment
	return out
}

func (s *Segment) deliverIn(d time.Duration, to receiver, f Frame) {
	if d <= 0 {
		s.deliver(to, f)
		return
	}
	time.AfterFunc(d, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if !s.closed {
			s.deliver(to, f)
		}
	})
}

// deliver queues a copy at its receiver. The lock is held.
func (s *Segment) deliver(to receiver, f Frame) {
	p := to.port
	if p.closed || !p.up || s.absent[p.listener.Addr()] {
		return
	}
	r := transport.Received{OnReplySocket: to.answering, From: f.From, Local: p.listener.Addr()}
	r.Bytes = bytes.Clone(f.Bytes)
	select {
	case p.received <- r:
	default:
	}
}

// Port is one node's pair of sockets on a segment.
type Port struct {
	segment             *Segment
	listener, answering netip.AddrPort
	received            chan transport.Received
	// The rest is guarded by the segment's lock.
	closed, up, listed bool
	addressed          bool // the machine had its address at the last Relist
}

var _ transport.DatagramPort = (*Port)(nil)

// Beacon sends b to every listener of the same port.
func (p *Port) Beacon(b []byte) []transport.SendError {
	if len(p.Interfaces()) == 0 {
		return nil
	}
	to := netip.AddrPortFrom(p.broadcast(), p.listener.Port())
	if err := p.sendable(); err != nil {
		return []transport.SendError{{Interface: "sim0", To: to, Err: err}}
	}
	p.segment.send(Frame{From: p.answering, To: to, Broadcast: true, Bytes: b})
	return nil
}

// Send sends b to one socket. local must be invalid or this port's address.
func (p *Port) Send(to netip.AddrPort, local netip.Addr, b []byte) error {
	if err := p.sendable(); err != nil {
		return err
	}
	if local.IsValid() && local != p.answering.Addr() {
		return fmt.Errorf("send to %s from %s: this port has %s only", to, local, p.answering.Addr())
	}
	p.segment.send(Frame{From: p.answering, To: netip.AddrPortFrom(to.Addr().Unmap(), to.Port()), Bytes: b})
	return nil
}

func (p *Port) sendable() error {
	p.segment.mu.Lock()
	defer p.segment.mu.Unlock()
	switch {
	case p.closed:
		return net.ErrClosed
	case !p.up, p.segment.absent[p.listener.Addr()]:
		return fmt.Errorf("sim0: the link is down")
	}
	return nil
}

// SetLink pulls the cable out, or puts it back; Relist notices.
func (p *Port) SetLink(up bool) {
	p.segment.mu.Lock()
	defer p.segment.mu.Unlock()
	p.up = up
}

// Receive returns the channel of both sockets; Close closes it.
func (p *Port) Receive() <-chan transport.Received { return p.received }

// ListenerAddr returns the address and port of the listener.
func (p *Port) ListenerAddr() netip.AddrPort { return p.listener }

// ReplyAddr returns the address and port that everything leaves from.
func (p *Port) ReplyAddr() netip.AddrPort { return p.answering }

// Interfaces returns the one interface there is, if it has an address.
func (p *Port) Interfaces() []interfaces.Choice {
	p.segment.mu.Lock()
	defer p.segment.mu.Unlock()
	if !p.addressed {
		return nil
	}
	c := interfaces.Choice{
		Name: "sim0", Addr: netip.PrefixFrom(p.answering.Addr(), segmentBits), Broadcast: p.broadcast(),
		Used: true, Why: "used", Index: 1, Reachable: true,
	}
	if !p.up {
		c.Broadcast, c.Used, c.Why = netip.Addr{}, false, "down"
	}
	return []interfaces.Choice{c}
}

// broadcast is the directed broadcast address of the port's prefix.
func (p *Port) broadcast() netip.Addr {
	a := p.answering.Addr().As16()
	a[14], a[15] = 0xff, 0xff
	return netip.AddrFrom16(a).Unmap()
}

// Relist reports whether the link or the address changed since the last call.
func (p *Port) Relist() bool {
	p.segment.mu.Lock()
	defer p.segment.mu.Unlock()
	addressed := !p.segment.absent[p.listener.Addr()]
	changed := p.listed != p.up || p.addressed != addressed
	p.addressed = addressed
	p.listed = p.up
	return changed
}

// Close detaches the port. It may be called again.
func (p *Port) Close() error {
	p.segment.mu.Lock()
	defer p.segment.mu.Unlock()
	if p.closed {
		return nil
	}
	p.closed = true
	close(p.received)
	p.segment.ports = slices.DeleteFunc(p.segment.ports, func(q *Port) bool { return q == p })
	return nil
}
