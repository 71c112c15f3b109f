package scenarios

import (
	"pace-node/internal/formation"
	"pace-node/test/sim"
)

// This file recognizes the states that docs/known-issues.md accepts. In those, the operator does what that page says.
// When you fix such an issue, delete its function. Its scenario in testdata then tests the fix.

// missedItsRemoval reports whether m is a voter that the fleet has dropped, and that too few voters can tell so.
// See "A removed voter returns, and finds no leader".
//
// A voter believes in its removal only if more of the voters that it knows confirm the removal than deny it.
// Say alder and birch are removed while they are off, and only cedar remains. Then birch's denial cancels cedar's word.
func (p *player) missedItsRemoval(m *sim.Machine) bool {
	if m.Mode() != formation.Voter || !p.wasDropped(m) {
		return false
	}

	var confirm, deny int
	for _, voter := range p.remainingVoters(m) {
		if voter.Lists(m)() {
			deny++
		} else {
			confirm++
		}
	}
	return confirm <= deny
}

// wronglyThinksItIsAlone reports whether m has approved its first machines, but could not save that it is now a voter.
// "leave" would then take the only voter from those machines. See "The only voter leaves without a warning".
func wronglyThinksItIsAlone(m *sim.Machine) bool {
	return m.Mode() == formation.Solitary && m.View().Len() > 1 && m.Reports("formation-move-refused")()
}
