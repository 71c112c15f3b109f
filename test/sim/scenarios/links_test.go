package scenarios

import (
	"net/netip"
	"sync"
	"time"

	"pace-node/internal/fleet/consensus"
)

// roundTrips has the choices of the action "delay". Any machine may become a voter, so all are within the limit.
var roundTrips = []time.Duration{
	600 * time.Millisecond, consensus.MaxRoundTrip, 300 * time.Millisecond, 80 * time.Millisecond, 0,
}

// slowLinks holds the round trip of each address's own link.
type slowLinks struct {
	mu        sync.Mutex
	byAddress map[netip.Addr]time.Duration
}

func (l *slowLinks) slowDown(addr netip.Addr, roundTrip time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byAddress == nil {
		l.byAddress = map[netip.Addr]time.Duration{}
	}
	l.byAddress[addr] = roundTrip
}

// roundTrip returns the round trip between two addresses, which is that of the slower link.
func (l *slowLinks) roundTrip(a, b netip.Addr) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.byAddress[a], l.byAddress[b])
}
