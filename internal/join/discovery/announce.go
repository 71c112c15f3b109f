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
var earlyRate = limit.Rate{Burst: 20, Every: 2 * time.Second}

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
func (x *Exchange) SetSelf(now time.Time, self Self) {
	old := x.self.Summary
	x.self = announcement{Summary: self.Summary}
	if old.FleetID != x.self.FleetID {
		x.peers.dropFleet(old.FleetID)
	} else if isLeader(&self.Summary) && !isLeader(&old) {
		x.beaconSoon(now) // Machines that wait for approval must find the new leader.
	}
	if x.self.FleetID == "" {
		return
	}

	if endpoint := undialable(&self.Summary, x.cfg.Loopback); endpoint != "" {
		x.self.problem = "other machines cannot dial " + wire.Printable(endpoint) +
			"; set --advertise to this machine's address, or --discovery-loopback for several nodes on one machine"
	} else if encoded, ok := wire.FitSummary(&self.Summary); ok {
		x.self.encoded = encoded
	} else {
		x.self.problem = "the summary is invalid or does not fit a datagram; use a shorter --advertise"
	}
}

// undialable returns an endpoint of s that other machines cannot dial, or "".
func undialable(s *wire.Summary, loopbackOK bool) string {
	for _, endpoint := range []string{s.OwnEndpoint, s.RaftEndpoint, s.Leader.Endpoint, s.Pointer.Endpoint} {
		if endpoint == "" {
			continue
		}
		if reach := wire.ReachOf(endpoint); reach == wire.ReachNobody || reach == wire.ReachLoopback && !loopbackOK {
			return endpoint
		}
	}
	return ""
}

func (x *Exchange) sendBeacon() {
	s := &x.schedule
	s.earlyBudget.Take(x.now, earlyRate)
	s.last, s.early = x.now, time.Time{}
	s.regular = x.now.Add(beaconPeriod - beaconJitter + x.random(2*beaconJitter))

	if x.self.encoded != nil {
		x.counts[CountBeaconsSent]++
		x.out.Beacon = wire.EncodeBeacon(x.self.encoded)
	} else if x.self.problem != "" {
		x.warn(Event{Kind: EventSummaryWithheld, Reason: x.self.problem})
	}
}

// greet plans an early beacon for a newcomer. On a crowded network, only the node that it would ask does so.
func (x *Exchange) greet() {
	if !within(x.now, x.crowdedAt, peerLife) || isLeader(&x.self.Summary) || x.isBestCandidate() {
		x.beaconSoon(x.now)
	}
}

func (x *Exchange) beaconSoon(now time.Time) {
	s := &x.schedule
	if !s.early.IsZero() {
		return
	}
	gap := beaconGap
	if s.earlyBudget.Tokens(now, earlyRate) == 0 {
		gap = earlyRate.Every
	}
	s.early = now.Add(max(x.random(beaconSpread), s.last.Add(gap).Sub(now)))
}

// handleChallenge answers a challenge from any fleet. The proof reveals no more than the beacon does.
func (x *Exchange) handleChallenge(p packet) {
	c, err := wire.DecodeChallenge(p.payload)
	summary := x.self.encoded
	switch {
	case err != nil:
		x.counts[CountDatagramsMalformed]++
	case !x.cloneAsked.IsZero() && c.Nonce == x.cloneNonce:
		// This node challenged itself, at an address that it does not know as its own.
	case summary == nil || wire.ProofSize(len(summary)) > p.size || !x.allow(&x.limits.sign, p):
		x.counts[CountRepliesWithheld]++
	default:
		key := x.cfg.Key.Public()
		signature := x.cfg.Key.Sign(wire.DiscoveryProofMessage(c.FleetID, c.Nonce, summary, key))
		x.counts[CountProofsSent]++
		x.reply(p, wire.EncodeProof(summary, c.Nonce, key, signature))
	}
}
