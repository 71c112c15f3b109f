package formation

import (
	"cmp"
	"slices"
	"time"

	"pace-node/internal/wire"
)

const (
	// ChoiceAfterProof is how long a machine collects proofs before it chooses. Others greet it within about 100 ms.
	ChoiceAfterProof = 250 * time.Millisecond
	// SettleAfter is how long a new fleet of one listens for other fleets before it approves anybody.
	SettleAfter = 700 * time.Millisecond
	// proofLife is how long a proven summary counts.
	proofLife = 90 * time.Second
	// speakerLife is how long a speaker's summary is preferred to one from an equally good speaker.
	speakerLife   = 30 * time.Second
	maxCandidates = 32
)

// choice is what a fleet of one has learned about other fleets.
type choice struct {
	began      time.Time
	firstProof time.Time
	candidates []*candidate // one for each fleet
}

type candidate struct {
	Fleet
	lastProof time.Time
}

func (c *choice) find(id string) *candidate {
	return first(c.candidates, func(f *candidate) bool { return f.FleetID == id })
}

func (c *choice) drop(id string) { c.candidates = without(c.candidates, c.find(id)) }

func (c *choice) expire(now time.Time) {
	c.candidates = slices.DeleteFunc(c.candidates, func(f *candidate) bool { return now.Sub(f.lastProof) > proofLife })
}

// knows reports whether the leader belongs to a proven fleet that is not pending.
func (c *choice) knows(leader wire.Leader) bool {
	return slices.ContainsFunc(c.candidates, func(f *candidate) bool {
		return f.State != wire.StatePending &&
			(names(leader, f.Speaker, f.SpeakerKey) || names(leader, f.Leader.ID, f.Leader.Key))
	})
}

// remember keeps the best summary of each fleet. A full table evicts the worst fleet, but never the pinned one.
func (m *Machine) remember(f Fleet) {
	c := &m.choice
	c.firstProof = cmp.Or(c.firstProof, m.now)
	old := c.find(f.FleetID)
	switch {
	case old == nil:
	case old.SpeakerKey == f.SpeakerKey && old.Origin < f.Origin: // A beacon does not undo that a seed found it.
		f.Origin, f.dialed = old.Origin, old.dialed
	case old.SpeakerKey != f.SpeakerKey && m.now.Sub(old.lastProof) < speakerLife && !m.betterSpeaker(f, old.Fleet):
		return
	}
	c.candidates = append(without(c.candidates, old), &candidate{f, m.now})

	if len(c.candidates) > maxCandidates {
		worst := slices.MaxFunc(c.candidates, func(a, b *candidate) int {
			return cmp.Or(prefer(m.pin.isFor(a.FleetID), m.pin.isFor(b.FleetID)), rank(a.Fleet, b.Fleet))
		})
		c.drop(worst.FleetID)
		m.counts[CountFleetsOverBound]++
	}
}

func (m *Machine) betterSpeaker(a, b Fleet) bool {
	return cmp.Or(
		prefer(m.pin.HasKey(a.SpeakerKey), m.pin.HasKey(b.SpeakerKey)),
		cmp.Compare(a.Origin, b.Origin),
		prefer(a.fromLeader(), b.fromLeader()),
	) < 0
}

// search makes a solitary machine ask the best fleet, or look for more fleets.
func (m *Machine) search() {
	best := m.bestCandidate()
	if best != nil && m.reached(m.choice.firstProof.Add(ChoiceAfterProof)) && !m.seedsDelay(best) {
		m.counts[CountYields]++
		m.move(YieldDecided, Action{Target: m.targetOf(best.Fleet)})
		return
	}
	m.lookUpSRV()
	m.pollSeeds()
}

// bestCandidate returns the fleet to ask, or nil.
func (m *Machine) bestCandidate() (best *candidate) {
	for _, c := range m.choice.candidates {
		merged := c.FleetID == m.own.OldFleetID && c.Origin != OriginSeed // Its machines are about to leave too.
		if merged || !m.classify(c.Fleet).yields() || m.avoids(c.FleetID) {
			continue
		}
		if (best == nil || m.betterFleet(c.Fleet, best.Fleet)) && m.targetOf(c.Fleet).Endpoint != "" {
			best = c
		}
	}
	return best
}

func (m *Machine) betterFleet(a, b Fleet) bool {
	return cmp.Or(
		prefer(a.Origin == OriginSeed, b.Origin == OriginSeed),
		prefer(!m.avoid.abandoned.has(a.FleetID), !m.avoid.abandoned.has(b.FleetID)),
		rank(a, b),
	) < 0
}

// Settling reports whether approvals must wait, because this fleet of one may still join another.
// An early approval would leave two established fleets, and neither would yield.
func (m *Machine) Settling(now time.Time) bool {
	if m.own.State() != wire.StateSolitary {
		return false
	}
	return now.Sub(m.choice.began) < SettleAfter || m.moves.running != nil || !m.typedSeedsTried() ||
		m.bestCandidate() != nil
}
