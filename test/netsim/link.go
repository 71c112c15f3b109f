package netsim

import (
	"net/netip"
	"sync/atomic"
	"time"
)

// Link is a bottleneck that connections share. Bytes cross it in the order in which they were written.
// Its queue drops nothing, so many busy connections cause long delays for all.
type Link struct {
	BytesPerSecond int // 0 means no limit

	carried atomic.Int64
	freeAt  time.Time // guarded by the Net's mutex
}

// Carried returns how many bytes have entered the link.
func (l *Link) Carried() int { return int(l.carried.Load()) }

// Route sends later writes over the link that f returns for their direction. f returns nil for a direct path.
func (n *Net) Route(f func(from, to netip.Addr) *Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.route = f
}

// SetSpeed changes the BytesPerSecond of a link that is in use.
func (n *Net) SetSpeed(l *Link, bytesPerSecond int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l.BytesPerSecond = bytesPerSecond
}

// SetRoundTrips gives each path the fixed round trip that f returns; nil removes all delays. f must be symmetric.
// A later dial takes one round trip. Later writes, and the end of a stream, arrive after half of one.
func (n *Net) SetRoundTrips(f func(a, b netip.Addr) time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.roundTrips = f
}

// roundTrip returns the round trip between two addresses. The caller holds mu.
func (n *Net) roundTrip(a, b netip.Addr) time.Duration {
	if n.roundTrips == nil || a == b {
		return 0
	}
	return n.roundTrips(a, b)
}

// transmit delays the size bytes that were just written. The caller holds net.mu.
func (c *streamConn) transmit(size int) {
	queued := c.enterLink(size)
	c.out.inTransit += size
	c.onArrival(queued, func() { c.out.inTransit -= size })
}

// enterLink queues size bytes on their path's link, if it has one, and returns how long they stay there.
// The caller holds net.mu.
func (c *streamConn) enterLink(size int) time.Duration {
	if c.net.route == nil {
		return 0
	}
	link := c.net.route(c.local.Addr(), c.remote.Addr())
	if link == nil {
		return 0
	}
	link.carried.Add(int64(size))
	if link.BytesPerSecond == 0 {
		return 0
	}

	delay := max(time.Until(link.freeAt), 0) + time.Duration(size)*time.Second/time.Duration(link.BytesPerSecond)
	link.freeAt = time.Now().Add(delay)
	return delay
}

// onArrival calls arrive when a packet reaches the peer, after the time queued and half a round trip.
// The caller holds net.mu, and so does arrive.
func (c *streamConn) onArrival(queued time.Duration, arrive func()) {
	delay := queued + c.net.roundTrip(c.local.Addr(), c.remote.Addr())/2
	if delay == 0 {
		arrive()
		return
	}

	time.AfterFunc(delay, func() {
		c.net.mu.Lock()
		defer c.net.mu.Unlock()
		arrive()
		c.in.cond.Broadcast()
		c.out.cond.Broadcast()
	})
}
