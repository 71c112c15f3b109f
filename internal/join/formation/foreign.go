package formation

import (
	"slices"
	"time"

	"pace-node/internal/identity"
)

const (
	// ForeignQuiet is one beacon period. Before it has passed, a machine cannot know that there is no other fleet.
	ForeignQuiet = 15 * time.Second
	// warningLife is how long a warning about a fleet outlasts its latest proof.
	warningLife = 5 * time.Minute
	maxWarnings = 16
)

// Why is the reason for a warning about another fleet.
type Why uint8

// Reasons. The last three raise fleet-split-healing, and the others foreign-fleet-visible.
const (
	WhyNeitherYields  Why = iota + 1 // both fleets are established
	WhyPinnedFleet                   // the pin names another fleet
	WhyPinnedKey                     // the fleet names a leader whose key is not pinned
	WhyAnswerUnpinned                // an unpinned key answered the join request
	WhyLeaderUnpinned                // the machine at the leader's address has an unpinned key
	WhyOrderUnpinned                 // the pin forbids a merge
	WhySplitYields                   // this fleet merges into the other, if the voter vouches for it
	WhySplitStays                    // the other fleet is newer
	WhySplitByHand                   // an administrator must decide
)

// VisibleFleet is a warning about another fleet.
type VisibleFleet struct {
	Fleet
	Why       Why
	PinKey    identity.PublicKey
	LastProof time.Time
}

func (m *Machine) warningAbout(id string) *VisibleFleet {
	return first(m.foreign, func(f *VisibleFleet) bool { return f.FleetID == id })
}

// warn raises or renews a warning. In a full table, only the pinned fleet or a voter's key evicts the oldest one.
func (m *Machine) warn(f VisibleFleet) {
	if m.pinnedByInvite() || m.bound() { // This machine is on its way into one fleet, so other fleets need no attention.
		return
	}
	old := m.warningAbout(f.FleetID)
	if old == nil && len(m.foreign) == maxWarnings {
		m.counts[CountFleetsOverBound]++
		if !m.pin.isFor(f.FleetID) && f.Evidence != VoterSpeaks {
			return
		}
		oldest := m.foreign[0]
		m.dropWarnings(func(other *VisibleFleet) bool { return other == oldest })
	}

	f.LastProof = m.now
	m.foreign = append(without(m.foreign, old), &f)
	if old == nil || old.Why != f.Why || old.PinKey != f.PinKey {
		m.emit(Action{Kind: ActForeignVisible, Fleet: f.Fleet, Why: f.Why, PinKey: f.PinKey})
	}
}

func (m *Machine) dropWarnings(match func(*VisibleFleet) bool) {
	for _, f := range slices.Clone(m.foreign) {
		if match(f) {
			m.foreign = without(m.foreign, f)
			m.emit(Action{Kind: ActForeignClear, Fleet: f.Fleet})
		}
	}
}

// ForeignClear reports whether this machine has listened long enough, and has no warning about another fleet.
func (m *Machine) ForeignClear(now time.Time) bool {
	return len(m.foreign) == 0 && now.Sub(m.started) >= ForeignQuiet
}

// meetEstablished warns about another established fleet.
func (m *Machine) meetEstablished(f Fleet) {
	// Anybody can claim the fleet's id. So a weaker speaker neither changes nor renews what a member has signed.
	if old := m.warningAbout(f.FleetID); old != nil && old.Evidence > f.Evidence {
		return
	}

	warning := VisibleFleet{Fleet: f}
	switch {
	case f.Evidence == NoSplit:
		warning.Why = WhyNeitherYields
	case f.Evidence == LearnerSpeaks:
		warning.Why = WhySplitByHand
	case m.classify(f) == TieBreakYield:
		warning.Why = WhySplitYields
		m.addWitness(f)
	default:
		warning.Why = WhySplitStays
	}
	m.warn(warning)
}
