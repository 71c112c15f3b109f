package discovery

import (
	"slices"
	"time"

	"pace-node/internal/format/wire"
	"pace-node/internal/util/limit"
)

// This file decides which beacons to challenge.
// Until a beacon's proof arrives, its summary is only a claim.

// wantedCandidates is how many machines a solitary node always verifies, of those that it would most like to join.
const wantedCandidates = 3

// sampleRate limits challenges of beacons that cannot change a decision. On a small network, it covers every machine.
var sampleRate = limit.Rate{Burst: 8, Every: time.Second}

// SetPriorityFleets names the fleets whose beacons are always verified: the only fleet that this node may join, and
// the one that it has asked to join.
func (x *Exchange) SetPriorityFleets(fleets []string) { x.priority = slices.Clone(fleets) }

// handleBeacon decides whether to challenge the sender.
func (x *Exchange) handleBeacon(in packet) {
	beacon, err := wire.DecodeBeacon(in.payload)
	claim := &beacon.Summary
	// A beacon with an address that nobody can dial counts as malformed. undialable returns that address.
	if err != nil || undialable(claim, x.sameMachine(in)) != "" {
		x.counts[CountDatagramsMalformed]++
		return
	}
	if claim.Node == x.self.Node && x.cfg.OwnAddress(in.from.Addr()) {
		return // A broadcast also reaches its sender.
	}
	x.counts[CountBeaconsHeard]++
	x.report(EventBeaconHeard, Event{From: in.from})

	if claim.Node == x.self.Node && claim.FleetID == x.self.FleetID {
		x.challengeClone(in, claim)
		return
	}
	proven := x.refreshPeer(claim, in.from.Addr())
	if proven {
		return // A recent proof from this machine already covers the claim.
	}

	// Beacons that cannot change a decision are only sampled. If the samples run out, the network is crowded.
	if !x.matters(claim) {
		sampled := x.samples.Take(x.now, sampleRate)
		if !sampled {
			x.markCrowded()
			return
		}
	}

	if _, sent := x.challenge(in, claim); sent {
		x.addUnproven(claim, in.from) // The sender counts as unproven until it answers.
	}
}

// markCrowded records that a beacon was skipped, and cancels the beacons that a crowded network does not need.
func (x *Exchange) markCrowded() {
	x.crowdedAt = x.now
	// A solitary node searches for a fleet by repeating its beacon. Here, enough machines answer without the repeats.
	x.schedule.searchesLeft = 0

	// An early beacon is sent before the regular one, to greet a new machine. Cancel it if this node wants to join
	// another fleet itself. The new machine hears from that fleet.
	if x.self.State != wire.StateEstablished && !x.isBestCandidate() {
		x.schedule.early = time.Time{}
	}
}

// challengeClone checks once a minute whether a machine that uses this node's id also has its key.
// Such a machine is a clone: a copy of this one.
func (x *Exchange) challengeClone(in packet, claim *wire.Summary) {
	if within(x.now, x.cloneAsked, reproveAfter) {
		return
	}
	if nonce, sent := x.challenge(in, claim); sent {
		x.cloneAsked = x.now
		x.cloneNonce = nonce
	}
}

// challenge asks the sender of a beacon to prove it.
func (x *Exchange) challenge(in packet, claim *wire.Summary) (nonce [32]byte, sent bool) {
	if x.self.FleetID == "" { // A challenge names the challenger's fleet, and this node has none to name.
		x.counts[CountRepliesWithheld]++
		return nonce, false
	}
	if !x.takeToken(&x.limits.challenge, in) {
		x.counts[CountRepliesWithheld]++
		return nonce, false
	}

	// The nonce is a cookie: a value that is valid only in a proof from this sender and this address.
	nonce = x.cookies.issue(x.now, x.self.FleetID, claim, in.from.Addr())
	// A challenge is exactly as large as its beacon, so that a forged source address cannot amplify traffic.
	// If the beacon is too small to hold a challenge, it gets none.
	datagram, fits := wire.EncodeChallenge(x.self.FleetID, nonce, in.size)
	if !fits {
		x.counts[CountRepliesWithheld]++
		return nonce, false
	}

	x.counts[CountChallengesSent]++
	x.report(EventChallengeSent, Event{From: in.from})
	x.reply(in, datagram)
	return nonce, true
}

// matters reports whether a beacon, if true, could change a decision or a warning of this node.
// It compares the beacon with proven summaries only, so a forged beacon cannot hide an honest one.
func (x *Exchange) matters(claim *wire.Summary) bool {
	switch {
	case isVoter(&x.self.Summary):
		return true // Voters track every member's address, and report unknown keys.
	case claim.FleetID == x.self.FleetID:
		// This node is no voter. In its own fleet, it verifies only voters, and known members with a changed address.
		member := x.peers.members[claim.Node]
		newEndpoints := member != nil && !sameEndpoints(&member.summary, claim)
		return isVoter(claim) || newEndpoints
	case claim.State == wire.StateEstablished || slices.Contains(x.priority, claim.FleetID):
		return true
	case x.self.State != wire.StateSolitary:
		return false
	}

	// This node is solitary, and the sender is solitary or pending.
	// A pending sender names the fleet that it has asked, which this node may want to join too.
	mayPointToFleet := claim.State == wire.StatePending
	// A new sender's proof makes this node greet it with an early beacon. That matters unless one is planned already.
	mayNeedGreeting := x.schedule.early.IsZero()
	if x.isBestCandidate() && (mayPointToFleet || mayNeedGreeting) {
		return true
	}

	// Otherwise, the sender matters only if it would be one of the best few machines for this node to join.
	return outranks(claim, &x.self.Summary) && x.countBetter(claim) < wantedCandidates
}

// isBestCandidate reports whether this node is solitary and knows no fleet that it would join.
func (x *Exchange) isBestCandidate() bool {
	return x.self.State == wire.StateSolitary && x.countBetter(&x.self.Summary) == 0
}

// countBetter counts the proven machines that a solitary machine with this summary would ask to join.
func (x *Exchange) countBetter(solitary *wire.Summary) (n int) {
	for _, p := range x.peers.nonMembers {
		if p.proven(x.now) && outranks(&p.summary, solitary) {
			n++
		}
	}
	return n
}

// outranks reports whether a solitary machine would ask to join the other fleet.
func outranks(other, solitary *wire.Summary) bool {
	if other.State == wire.StateEstablished {
		return true
	}
	older := wire.CompareAge(other.Created, other.FleetID, solitary.Created, solitary.FleetID) < 0
	return other.State == wire.StateSolitary && older
}

func isVoter(s *wire.Summary) bool  { return s.State == wire.StateEstablished && s.RaftEndpoint != "" }
func isLeader(s *wire.Summary) bool { return s.State == wire.StateEstablished && s.Leader.ID == s.Node }
