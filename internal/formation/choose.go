package formation

import (
	"cmp"
	"slices"
	"time"

	"pace-node/internal/wire"
)

const (
	// ChoiceAfterProof is how long a machine listens for better fleets after it has verified the first one. It covers
	// the three beacons of discovery's search, and the replies to them.
	ChoiceAfterProof = 750 * time.Millisecond
	// maxChoice limits how long it keeps collecting while ever better solitary machines appear.
	maxChoice = 2 * ChoiceAfterProof
	// SettleAfter is how long a new fleet of one listens for other fleets before it approves anybody.
	// By then, machines that started with it have chosen.
	SettleAfter = maxChoice
	// proofLife is how long a proven summary counts.
	proofLife = 90 * time.Second
	// senderLife is how long a fleet's summary from one machine is preferred to an equally good one from another
	// machine.
	senderLife    = 30 * time.Second
	maxCandidates = 32
)

// choice is what a machine that is still alone has learned about other fleets.
type choice struct {
	began      time.Time
	firstProof time.Time
	found      time.Time    // since when there is a fleet to ask; zero if there is none
	candidates []*candidate // one for each fleet
}

// candidate is a summary, and when it was last proven.
type candidate struct {
	Fleet
	firstProof, lastProof time.Time
}

func (c *choice) find(id string) *candidate {
	return first(c.candidates, func(f *candidate) bool { return f.FleetID == id })
}

func (c *choice) drop(id string) { c.candidates = without(c.candidates, c.find(id)) }

func (c *choice) expire(now time.Time) {
	c.candidates = slices.DeleteFunc(c.candidates, func(f *candidate) bool { return now.Sub(f.lastProof) > proofLife })
}

// endsAt returns when to ask the best candidate. While machines start together, a better one often follows.
// To wait for it is cheaper than to ask this one and be redirected.
func (c *choice) endsAt(best *candidate) time.Time {
	wait := ChoiceAfterProof
	if best.State == wire.StateSolitary && best.Origin == OriginBeacon {
		wait = min(wait+max(0, best.firstProof.Sub(c.found)), maxChoice)
	}
	return c.found.Add(wait)
}

// knows reports whether the leader belongs to a proven fleet that is not pending.
func (c *choice) knows(leader wire.Leader) bool {
	return slices.ContainsFunc(c.candidates, func(f *candidate) bool {
		return f.State != wire.StatePending &&
			(names(leader, f.Sender, f.SenderKey) || names(leader, f.Leader.ID, f.Leader.Key))
	})
}

// remember keeps the best summary of each fleet.
func (m *FSM) remember(seen Fleet) {
	m.choice.firstProof = cmp.Or(m.choice.firstProof, m.now)
	next := &candidate{firstProof: m.now, lastProof: m.now}

	if old := m.choice.find(seen.FleetID); old != nil {
		next.firstProof = old.firstProof
		sameSender := old.SenderKey == seen.SenderKey
		recent := m.now.Sub(old.lastProof) < senderLife
		if !sameSender && recent && !m.betterSender(seen, old.Fleet) {
			return
		}
		if sameSender && old.Origin < seen.Origin { // A fleet that a seed found outranks one from a beacon.
			seen.Origin = old.Origin
			seen.dialed = old.dialed
		}
		m.choice.drop(seen.FleetID)
	}

	next.Fleet = seen
	m.choice.candidates = append(m.choice.candidates, next)
	if len(m.choice.candidates) > maxCandidates {
		m.evictCandidate()
	}
}

// evictCandidate drops the worst fleet, but never the pinned one.
func (m *FSM) evictCandidate() {
	worst := slices.MaxFunc(m.choice.candidates, func(a, b *candidate) int {
		return cmp.Or(prefer(m.pin.isFor(a.FleetID), m.pin.isFor(b.FleetID)), rank(a.Fleet, b.Fleet))
	})
	m.choice.drop(worst.FleetID)
	m.counts[CountFleetsOverBound]++
}

func (m *FSM) betterSender(a, b Fleet) bool {
	return cmp.Or(
		prefer(m.pin.HasKey(a.SenderKey), m.pin.HasKey(b.SenderKey)),
		cmp.Compare(a.Origin, b.Origin),
		prefer(a.fromLeader(), b.fromLeader()),
	) < 0
}

// search makes a solitary machine, which is alone in its own fleet, ask to join the best fleet or look for more fleets.
func (m *FSM) search() {
	best := m.bestCandidate()
	if best == nil {
		m.choice.found = time.Time{}
	} else if m.heardEnough(best) && !m.seedsDelay(best) {
		m.counts[CountYields]++
		m.move(YieldDecided, Action{Target: m.targetOf(best.Fleet)})
		return
	}

	m.lookUpSRV()
	m.pollSeeds()
}

// heardEnough reports whether every better fleet has had time to answer. The first call starts the search for them.
func (m *FSM) heardEnough(best *candidate) bool {
	if m.pin != nil || best.Origin == OriginSeed { // No other fleet can outrank a pinned fleet or a seed's.
		return true
	}

	if m.choice.found.IsZero() {
		m.choice.found = m.now
		m.emit(Action{Kind: ActSearch})
		if best.Origin == OriginBeacon { // DNS outranks it, and may not have been up at the last lookup.
			m.seeds.srvAt = m.now
		}
	}
	return m.reached(m.choice.endsAt(best)) && !m.awaitsLookups(best)
}

// reconsiders reports whether the join request may still move to a better fleet. It may if its target is a solitary
// machine that was found by beacon. That machine usually joins the better fleet too, but not if that fleet has
// rejected it or is out of its reach.
// A request to an established fleet never moves, because any stranger can claim to be older.
func (m *FSM) reconsiders() bool {
	target := m.own.Target
	chosenForIt := m.pin != nil || m.own.OldFleetID != ""
	return target != nil && target.State == wire.StateSolitary && target.Origin == OriginBeacon && !chosenForIt
}

// switchToBetter moves the join request to a better fleet, and reports whether a move began.
func (m *FSM) switchToBetter() bool {
	if !m.reconsiders() {
		return false
	}

	target := m.own.Target
	best := m.bestCandidate()
	if best == nil || best.FleetID == target.FleetID || !m.betterFleet(best.Fleet, target.fleet()) {
		return false
	}
	m.move(BetterFleetFound, Action{Target: m.targetOf(best.Fleet)})
	return true
}

// bestCandidate returns the fleet to ask, or nil.
func (m *FSM) bestCandidate() (best *candidate) {
	for _, other := range m.choice.candidates {
		// The machines of a fleet that has merged are about to leave it too.
		merged := other.FleetID == m.own.OldFleetID && other.Origin != OriginSeed
		if merged || !m.classify(other.Fleet).yields() || m.avoids(other.FleetID) {
			continue
		}

		better := best == nil || m.betterFleet(other.Fleet, best.Fleet)
		if better && m.targetOf(other.Fleet).Endpoint != "" {
			best = other
		}
	}
	return best
}

func (m *FSM) betterFleet(a, b Fleet) bool {
	return cmp.Or(
		prefer(a.Origin == OriginSeed, b.Origin == OriginSeed),
		prefer(!m.avoid.abandoned.has(a.FleetID), !m.avoid.abandoned.has(b.FleetID)),
		rank(a, b),
	) < 0
}

// Settling reports whether approvals must wait, because this fleet of one may still join another. An approval makes a
// fleet established, and two established fleets never join each other by themselves.
func (m *FSM) Settling(now time.Time) bool {
	if m.own.State() != wire.StateSolitary {
		return false
	}

	listening := now.Sub(m.choice.began) < SettleAfter || !m.typedSeedsTried()
	moving := m.moves.running != nil
	return listening || moving || m.bestCandidate() != nil
}
