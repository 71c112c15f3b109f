package discovery

import (
	"time"

	"pace-node/internal/format/wire"
	"pace-node/internal/util/limit"
)

// This file sends this node's beacons, and answers challenges.
// Besides its regular beacons, a node sends early ones, for example to greet a machine that it has just heard.

const (
	beaconPeriod = 15 * time.Second
	beaconJitter = beaconPeriod / 10
	// beaconSpread is the longest random delay of a first or early beacon, so that machines do not send together.
	beaconSpread = 50 * time.Millisecond
	// beaconGap is the shortest time between two beacons. All newcomers in that time share one beacon.
	beaconGap = 100 * time.Millisecond

	// A search is several beacons, so it finds a fleet even if two are lost.
	// The search ends before package formation chooses the fleet to join.
	searchBeacons = 3
	searchGap     = 200 * time.Millisecond

	// A greeting is an early beacon for a newcomer. smallFleet is the most members that a fleet may have for all of
	// them to repeat a greeting. In a larger fleet, only the leader does. See greetAgain.
	smallFleet = 8
)

// earlyRate limits early beacons, because an attacker can pose as any number of newcomers. The burst is large enough
// to greet a room of machines that start together. A late greeting has a cost: if birch has not heard alder's fleet in
// time, birch first asks to join another newcomer.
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
	searchesLeft  int // beacons of the current search
}

// next returns when the next beacon is due: the regular one, an early one, or the repeat of a search.
func (s *schedule) next() time.Time {
	next := s.regular
	if !s.early.IsZero() && s.early.Before(next) {
		next = s.early
	}
	searching := s.searchesLeft > 0 && !s.last.IsZero() // Before the first beacon, there is nothing to repeat.
	if repeat := s.last.Add(searchGap); searching && repeat.Before(next) {
		next = repeat
	}
	return next
}

// SetSelf replaces this node's summary. The member list is cut to fit a datagram.
func (x *Exchange) SetSelf(now time.Time, summary wire.Summary) {
	old := x.self.Summary
	x.self = newAnnouncement(summary, x.cfg.Loopback)

	if summary.State != wire.StateSolitary {
		x.schedule.searchesLeft = 0
	}

	newFleet := old.FleetID != summary.FleetID
	if newFleet {
		x.peers.dropFleet(old.FleetID)
	}

	becameLeader := isLeader(&summary) && !isLeader(&old)
	switch {
	case newFleet && summary.State == wire.StateSolitary:
		// This node starts over alone, and package formation has forgotten the other fleets. Forget their machines
		// here too, so that their next beacons are challenged, and formation gets each proof again.
		x.peers.nonMembers = nil
		x.Search(now)
	case old.OwnEndpoint != summary.OwnEndpoint && summary.OwnEndpoint != "": // This node has a new address.
		x.Search(now)
	case !newFleet && becameLeader:
		x.beaconSoon(now) // Machines that wait for approval must find the new leader.
	}
}

// Search sends a beacon soon, to which other machines reply with early beacons. A solitary node repeats it.
func (x *Exchange) Search(now time.Time) {
	x.beaconSoon(now)
	if x.self.State != wire.StateSolitary {
		return
	}
	if !x.crowded(now) && x.hasSpareBeacons(now) {
		x.schedule.searchesLeft = searchBeacons
	}
}

// crowded reports whether the network recently had more machines than this node can verify or remember.
func (x *Exchange) crowded(now time.Time) bool { return within(now, x.crowdedAt, peerLife) }

// hasSpareBeacons reports whether more than half of the budget for early beacons is left. Repeats may use only that
// half. The other half is for first greetings, which matter more.
func (x *Exchange) hasSpareBeacons(now time.Time) bool {
	return x.schedule.earlyBudget.Tokens(now, earlyRate) > earlyRate.Burst/2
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
	for _, endpoint := range []string{s.OwnEndpoint, s.RaftEndpoint, s.Leader.Endpoint, s.Asked.Endpoint} {
		if endpoint == "" {
			continue
		}
		reach := wire.ReachOf(endpoint)
		forbiddenLoopback := reach == wire.ReachLoopback && !loopbackOK
		if reach == wire.ReachNobody || forbiddenLoopback {
			return endpoint
		}
	}
	return ""
}

func (x *Exchange) sendBeacon() {
	x.schedule.earlyBudget.Take(x.now, earlyRate) // An empty budget does not stop this beacon, but delays early ones.
	x.schedule.last = x.now
	x.schedule.early = time.Time{}
	x.schedule.searchesLeft = max(0, x.schedule.searchesLeft-1)
	x.schedule.regular = x.now.Add(beaconPeriod - beaconJitter + x.random(2*beaconJitter))

	if x.self.encoded != nil {
		x.counts[CountBeaconsSent]++
		x.out.Beacon = wire.EncodeBeacon(x.self.encoded)
	} else if x.self.problem != "" {
		x.warn(Event{Kind: EventSummaryWithheld, Reason: x.self.problem})
	}
}

// greet plans an early beacon for a newly heard machine. On a crowded network, only the node that the newcomer would
// ask to join sends one.
func (x *Exchange) greet() {
	wouldBeAsked := isLeader(&x.self.Summary) || x.isBestCandidate()
	if !x.crowded(x.now) || wouldBeAsked {
		x.beaconSoon(x.now)
	}
}

// greetAgain answers a search by a machine that is known already. That machine has restarted, or may have missed the
// first greeting.
func (x *Exchange) greetAgain(known *peer) {
	// A solitary machine that sends a beacon before its period is over is searching.
	// Regular beacons are at least beaconPeriod-beaconJitter apart. The second beaconJitter is a margin.
	early := within(x.now, known.lastBeacon, beaconPeriod-2*beaconJitter)
	if known.summary.State != wire.StateSolitary || !early {
		return
	}

	// This node answers only if it is pending, or if the searching machine would ask to join it.
	// So two machines never greet each other in a loop. If alder and birch are both solitary, only the older one
	// answers. If alder is pending, birch does not answer alder's greeting, because alder is not solitary.
	if x.self.State != wire.StatePending && !outranks(&x.self.Summary, &known.summary) {
		return
	}

	// In a large fleet, the leader answers for all members.
	if x.self.Total > smallFleet && !isLeader(&x.self.Summary) {
		return
	}

	if x.hasSpareBeacons(x.now) {
		x.greet()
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
	// If a beacon has this node's id, this node challenges the sender, which may be a clone of this machine.
	// cloneNonce is from that challenge. If it arrives here, do not answer, or this node would take itself for a clone.
	if !x.cloneAsked.IsZero() && challenge.Nonce == x.cloneNonce {
		return // This node challenged itself, at an address that it does not know as its own.
	}

	summary := x.self.encoded
	// A reply that is larger than the challenge would let a spoofed source amplify traffic.
	amplifies := wire.ProofSize(len(summary)) > in.size
	if summary == nil || amplifies {
		x.counts[CountRepliesWithheld]++
		return
	}
	if !x.takeToken(&x.limits.sign, in) { // Anybody can send challenges, so signing has a rate limit.
		x.counts[CountRepliesWithheld]++
		return
	}

	key := x.cfg.Key.Public()
	signature := x.cfg.Key.Sign(wire.DiscoveryProofMessage(challenge.FleetID, challenge.Nonce, summary, key))
	x.counts[CountProofsSent]++
	x.report(EventProofSent, Event{From: in.from})
	x.reply(in, wire.EncodeProof(summary, challenge.Nonce, key, signature))
}
