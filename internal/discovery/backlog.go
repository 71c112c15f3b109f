package discovery

import (
	"net/netip"
	"slices"
	"time"
)

const (
	// maxBacklog limits the proofs that wait for a signature check: about 1 MiB, and three seconds of checks.
	maxBacklog = 1024
	// backlogEvery is how often waiting proofs are checked.
	backlogEvery = 50 * time.Millisecond
)

// waitingProof is a proof with a valid cookie that arrived over the rate limit.
type waitingProof struct {
	from    netip.AddrPort
	payload []byte
}

// postpone keeps a proof for a later check. Dropping it would let a few forgeries from a spoofed address destroy
// the honest proof. A full backlog loses a random entry, so a forger cannot choose which one.
func (x *Exchange) postpone(now time.Time, from netip.AddrPort, payload []byte) {
	if len(x.backlog) == 0 {
		x.backlogAt = now.Add(backlogEvery)
	}
	p := waitingProof{from, slices.Clone(payload)}
	if len(x.backlog) < maxBacklog {
		x.backlog = append(x.backlog, p)
		return
	}
	x.tally(CountBeaconsOverBound)
	x.backlog[x.random(maxBacklog-1)] = p
}

// checkBacklog checks waiting proofs. It leaves half of the shared budget to sources within their rate limit.
func (x *Exchange) checkBacklog(now time.Time) {
	row := &budgets[workCheck]
	for len(x.backlog) > 0 {
		if a, _ := x.budgets[workCheck].take(now, row, netip.Addr{}, row.sharedSize/2, true); a != taken {
			x.backlogAt = now.Add(backlogEvery)
			return
		}
		p := x.backlog[0]
		x.backlog = x.backlog[1:]
		x.handleProof(now, p.from, p.payload, true)
	}
	x.backlog, x.backlogAt = nil, time.Time{}
}
