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

// crossLink delays the size bytes that were just written, if their path has a link. The caller holds net.mu.
func (c *streamConn) crossLink(size int) {
	if c.net.route == nil {
		return
	}
	link := c.net.route(c.local.Addr(), c.remote.Addr())
	if link == nil {
		return
	}
	link.carried.Add(int64(size))
	if link.BytesPerSecond == 0 {
		return
	}

	delay := max(time.Until(link.freeAt), 0) + time.Duration(size)*time.Second/time.Duration(link.BytesPerSecond)
	link.freeAt = time.Now().Add(delay)
	c.out.inTransit += size
	time.AfterFunc(delay, func() {
		c.net.mu.Lock()
		defer c.net.mu.Unlock()
		c.out.inTransit -= size
		c.out.cond.Broadcast()
	})
}
