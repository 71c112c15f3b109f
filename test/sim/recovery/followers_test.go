package recovery

import (
	"testing"

	"pace-node/test/sim"
)

// The control is TestNobodyFollowsARecoveryUnasked, where the machine that has recovered the fleet is named.
func TestLearnerOfAnotherRecoveryIsNotBlamedForIt(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("fleet-unreachable", "consensus-leader-silent")
		founder, heir, learner := recovered(s)
		follow(s, heir, learner)
		heir.Crash()

		s.Within(searchTime, founder.Start().Reports(recoveredElsewhere, learner.Name))
		s.Now(sim.Not(founder.Reports(recoveredElsewhere, "remove")))
		s.Now(sim.Not(founder.Reports(recoveredElsewhere, "claims to have recovered")))
	})
}
