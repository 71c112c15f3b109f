package formation

import (
	"slices"
	"time"

	"pace-node/internal/format/identity"
)

// This file keeps the warnings about foreign fleets: other fleets that this machine hears, but does not ask to join.
//
// Either both fleets are established, or the pin forbids the join.
//
// A machine speaks for a fleet when it sends that fleet's signed description. If a machine of this fleet speaks for
// another fleet, this fleet may have split in two. Fleet.Evidence ranks that sign: NoSplit for a stranger, then
// SentByLearner, and SentByVoter as the strongest.

const (
	// ForeignQuiet is how often each machine broadcasts its beacon. A machine must listen for that long before it can
	// know that there is no other fleet.
	ForeignQuiet = 15 * time.Second
	// warningLife is how long a warning about a fleet outlasts that fleet's latest signed message.
	warningLife = 5 * time.Minute
	maxWarnings = 16
)

// Why is the reason for a warning about another fleet.
type Why uint8

// Reasons. Those for a split must come last, because Split relies on the order.
const (
	WhyNeitherYields  Why = iota + 1 // both fleets are established
	WhyPinnedFleet                   // --fleet-id or an invite names another fleet
	WhyPinnedKey                     // the fleet names a leader whose key is not pinned
	WhyAnswerUnpinned                // an unpinned key answered the join request
	WhyLeaderUnpinned                // the machine at the leader's address has an unpinned key
	WhyOrderUnpinned                 // the pin forbids the merge that this fleet's leader has ordered
	WhySplitYields                   // a voter is in an older fleet; this fleet merges into it if CheckMerge agrees
	WhySplitStays                    // a voter is in a newer fleet, so this fleet stays
	WhySplitByHand                   // a learner is in the other fleet; an administrator must decide
)

// Split reports whether the warning is about a split: a machine of this fleet was heard in the other fleet.
func (w Why) Split() bool { return w >= WhySplitYields }

// VisibleFleet is a warning about another fleet.
type VisibleFleet struct {
	Fleet
	Why       Why
	PinKey    identity.PublicKey // the key that is missing from the pin, or zero
	LastProof time.Time
}

func (m *FSM) warningAbout(id string) *VisibleFleet {
	return first(m.foreign, func(f *VisibleFleet) bool { return f.FleetID == id })
}

// warn raises or renews a warning. If the table is full, a new warning is usually dropped. It evicts the oldest warning
// only if it is about the pinned fleet, or if a voter of this fleet speaks for the other fleet.
func (m *FSM) warn(warning VisibleFleet) {
	// Do not warn while this machine waits to join one particular fleet, because other fleets do not matter then.
	// That fleet is named by an invite, or the machine is bound to it, for example by a merge.
	if m.pinnedByInvite() || m.bound() {
		return
	}

	old := m.warningAbout(warning.FleetID)
	if old == nil && len(m.foreign) == maxWarnings {
		m.counts[CountFleetsOverBound]++
		if !m.pin.isFor(warning.FleetID) && warning.Evidence != SentByVoter {
			return
		}
		oldest := m.foreign[0] // A renewed warning moves to the end.
		m.dropWarnings(func(other *VisibleFleet) bool { return other == oldest })
	}

	warning.LastProof = m.now
	m.foreign = append(without(m.foreign, old), &warning)
	onlyRenewed := old != nil && old.Why == warning.Why && old.PinKey == warning.PinKey
	if !onlyRenewed {
		m.emit(Action{Kind: ActForeignVisible, Fleet: warning.Fleet, Why: warning.Why, PinKey: warning.PinKey})
	}
}

func (m *FSM) dropWarnings(match func(*VisibleFleet) bool) {
	for _, warning := range slices.Clone(m.foreign) {
		if match(warning) {
			m.foreign = without(m.foreign, warning)
			m.emit(Action{Kind: ActForeignClear, Fleet: warning.Fleet})
		}
	}
}

// ForeignClear reports whether this machine has listened long enough, and has no warning about another fleet.
func (m *FSM) ForeignClear(now time.Time) bool {
	return len(m.foreign) == 0 && now.Sub(m.started) >= ForeignQuiet
}

// meetEstablished warns about another established fleet.
func (m *FSM) meetEstablished(seen Fleet) {
	// Weaker evidence neither changes nor renews a warning, because anybody can claim the other fleet's id.
	// Say this fleet's voter birch has caused the warning. Then messages from learners and strangers are ignored.
	if old := m.warningAbout(seen.FleetID); old != nil && old.Evidence > seen.Evidence {
		return
	}

	warning := VisibleFleet{Fleet: seen}
	switch {
	case seen.Evidence == NoSplit:
		warning.Why = WhyNeitherYields
	case seen.Evidence == SentByLearner:
		warning.Why = WhySplitByHand
	case m.classify(seen) == TieBreakYield: // The sender is a voter, and the other fleet wins, usually by age.
		warning.Why = WhySplitYields
		m.addSplitVoter(seen) // The leader will ask that voter how it joined the other fleet.
	default:
		warning.Why = WhySplitStays
	}
	m.warn(warning)
}
