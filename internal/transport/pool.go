package transport

import (
	"net/netip"
	"slices"
	"sync"
	"time"
)

// pool limits a kind of connection that anybody can open, and shares its slots fairly between source addresses.
//
// One source may use all slots. When the pool is full, a new connection evicts the oldest one of the busiest source.
// That happens at once if the new connection's source holds at least two slots fewer than the busiest source.
// Otherwise the evicted connection must be older than evictionGrace.
//
// For example, alder holds all slots. A connection from birch evicts alder's oldest connection at once.
// A further connection from alder gets a slot only when alder's oldest connection has had its evictionGrace.
type pool struct {
	size int

	mu       sync.Mutex
	slots    []*slot            // oldest first
	bySource map[netip.Addr]int // how many slots each source holds
}

// slot is one connection in a pool. Its functions are called with the pool's lock held.
type slot struct {
	source netip.Addr  // the peer's address, as limit.Source groups it
	evict  func()      // closes the connection
	exempt func() bool // optional: reports that the connection no longer needs a slot
	since  time.Time
}

func newPool(size int) *pool { return &pool{size: size, bySource: map[netip.Addr]int{}} }

// add puts s into the pool unless it is there already, and reports whether s now has a slot.
// It may evict another connection.
func (p *pool) add(s *slot) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	if slices.Contains(p.slots, s) {
		return true
	}
	if len(p.slots) >= p.size {
		if !p.makeRoom(s.source) {
			return false
		}
	}

	s.since = time.Now()
	p.slots = append(p.slots, s)
	p.bySource[s.source]++
	return true
}

// makeRoom frees one slot for a connection from source, if the rules of pool allow that. The caller holds p.mu.
func (p *pool) makeRoom(source netip.Addr) bool {
	var victim *slot
	busiest := 0
	for _, s := range p.slots {
		if s.exempt != nil && s.exempt() {
			p.removeLocked(s)
			return true
		}
		// The slots are oldest first, so this finds the oldest slot of the busiest source.
		if count := p.bySource[s.source]; count > busiest {
			victim = s
			busiest = count
		}
	}

	clearlyLessBusy := p.bySource[source]+2 <= busiest
	if !clearlyLessBusy && time.Since(victim.since) < evictionGrace {
		return false
	}

	p.removeLocked(victim)
	victim.evict()
	return true
}

func (p *pool) remove(s *slot) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.removeLocked(s)
}

func (p *pool) removeLocked(s *slot) {
	i := slices.Index(p.slots, s)
	if i < 0 {
		return
	}

	p.slots = slices.Delete(p.slots, i, i+1)
	p.bySource[s.source]--
	if p.bySource[s.source] == 0 {
		delete(p.bySource, s.source)
	}
}
