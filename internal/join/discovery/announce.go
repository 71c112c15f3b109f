package discovery

import (
	"time"

	"pace-node/internal/limit"
	"pace-node/internal/wire"
)

const (
	beaconPeriod = 15 * time.Second
	beaconJitter = beaconPeriod / 10
	// beaconSpread is the longest random delay of a first or early beacon, so that machines do not send together.
	beaconSpread = 50 * time.Millisecond
	// beaconGap is the shortest time between two beacons. All newcomers in that time share one beacon.
	beaconGap = 100 * time.Millisecond
)

// earlyRate limits early beacons, because a stranger can pose as any number of newcomers.
// The burst lasts while a room of machines starts. A newcomer that is greeted late asks the wrong machine first.
var earlyRate = limit.Rate{Burst: 60, Every: 2 * time.Second}

// announcement is this node's summary.
type announcement struct {
	wire.Summary
	encoded []byte // nil if there is nothing to announce
	problem string // why the summary cannot be announced
}

// schedule holds the times of beacons.
type schedule struct {
	last, regular time.Time
	early         time.Time // zero if no early beacon is planned
	earlyBudget   limit.Bucket
}

func (s *schedule) next() time.Time {
	if !s.early.IsZero() && s.early.Before(s.regular) {
		return s.early
	}
	return s.regular
}

// SetSelf replaces this node's summary. The member list is cut to fit a datagram.
func (x *Exchange) SetSelf(now time.Time, summary wire.Summary) {
	old := x.self.Summary
	x.self = newAnnouncement(summary, x.cfg.Loopback)

	switch {
	case old.FleetID != summary.FleetID:
		x.peers.dropFleet(old.FleetID)
	case isLeader(&summary) && !isLeader(&old):
		x.beaconSoon(now) // Machines that wait for approval must find the new leader.
	}
}

// newAnnouncement encodes a summary. Without a fleet id, there is nothing to announce.
func newAnnouncement(summary wire.Summary, loopbackOK bool) announcement {
	if summary.FleetID == "" {
		return announcement{Summary: summary}
	}

	if endpoint := undialable(&summary, loopbackOK); endpoint != "" {
		problem := "other machines cannot dial " + wire.Printable(endpoint) +
			"; set --advertise to this machine's address, or --discovery-loopback for several nodes on one machine"
		return announcement{Summary: summary, problem: problem}
	}

	encoded, ok := wire.FitSummary(&summary)
	if !ok {
		const problem = "the summary is invalid or does not fit a datagram; use a shorter --advertise"
		return announcement{Summary: summary, problem: problem}
	}
	return announcement{Summary: summary, encoded: encoded}
}

// undialable returns an endpoint of s that other machines cannot dial, or "".
func undialable(s *wire.Summary, loopbackOK bool) string {
	for _, endpoint := range []string{s.OwnEndpoint, s.RaftEndpoint, s.Leader.Endpoint, s.Pointer.Endpoint} {
		if endpoint == "" {
			continue
		}
		reach := wire.ReachOf(endpoint)
		if reach == wire.ReachNobody || (reach == wire.ReachLoopback && !loopbackOK) {
			return endpoint
		}
	}
	return ""
}

func (x *Exchange) sendBeacon() {
	x.schedule.earlyBudget.Take(x.now, earlyRate)
	x.schedule.last = x.now
	x.schedule.early = time.Time{}
	x.schedule.regular = x.now.Add(beaconPeriod - beaconJitter + x.random(2*beaconJitter))

	if x.self.encoded != nil {
		x.counts[CountBeaconsSent]++
		x.out.Beacon = wire.EncodeBeacon(x.self.encoded)
	} else if x.self.problem != "" {
		x.warn(Event{Kind: EventSummaryWithheld, Reason: x.self.problem})
	}
}

// greet plans an early beacon for a newcomer. On a crowded network, only the node that it would ask does so.
// A solitary node that knows a better one leaves it to that one, because every beacon wakes all machines.
func (x *Exchange) greet() {
	if x.self.State == wire.StateSolitary && !x.isBestCandidate() {
		x.schedule.early = time.Time{}
		return
	}

	crowded := within(x.now, x.crowdedAt, peerLife)
	if !crowded || isLeader(&x.self.Summary) || x.isBestCandidate() {
		x.beaconSoon(x.now)
	}
}

// beaconSoon plans an early beacon, unless one is planned already.
func (x *Exchange) beaconSoon(now time.Time) {
	if !x.schedule.early.IsZero() {
		return
	}

	gap := beaconGap
	if x.schedule.earlyBudget.Tokens(now, earlyRate) == 0 {
		gap = earlyRate.Every
	}
	untilAllowed := x.schedule.last.Add(gap).Sub(now)
	x.schedule.early = now.Add(max(x.random(beaconSpread), untilAllowed))
}

// handleChallenge answers a challenge from any fleet. The proof reveals no more than the beacon does.
func (x *Exchange) handleChallenge(in packet) {
	challenge, err := wire.DecodeChallenge(in.payload)
	if err != nil {
		x.counts[CountDatagramsMalformed]++
		return
	}
	if !x.cloneAsked.IsZero() && challenge.Nonce == x.cloneNonce {
		return // This node challenged itself, at an address that it does not know as its own.
	}

	summary := x.self.encoded
	amplifies := wire.ProofSize(len(summary)) > in.size
	if summary == nil || amplifies || !x.allow(&x.limits.sign, in) {
		x.counts[CountRepliesWithheld]++
		return
	}

	key := x.cfg.Key.Public()
	signature := x.cfg.Key.Sign(wire.DiscoveryProofMessage(challenge.FleetID, challenge.Nonce, summary, key))
	x.counts[CountProofsSent]++
	x.reply(in, wire.EncodeProof(summary, challenge.Nonce, key, signature))
}
