package voters

import (
	"testing"
	"time"

	"pace-node/test/sim"
)

const notListed = "machine-not-listed"

func TestStatusWarnsOfAMachineWhoseCloneHasLeft(t *testing.T) {
	for _, role := range []string{"learner", "voter"} {
		sim.Sub(t, role, func(s *sim.Sim) {
			s.Allow("consensus-leader-silent", "fleet-unreachable")
			leader, original := s.Pair()
			other := leader.AddLearner()
			if role == "voter" {
				leader.MakeVoter(original)
				leader.MakeVoter(other)
			}
			original.Stop()
			clone := s.New().SetDisk(original.Disk()).Start()
			s.Soon(clone.LedBy(leader))
			s.Must(clone.Leave())
			s.During(15*time.Second, leader.Clears(notListed)) // An ordinary leave is no problem.
			clone.Stop()

			original.Start()
			s.Soon(other.HasProblem(notListed, original.Name))
			s.During(3*time.Minute, leader.Reports(notListed))

			s.Must(original.ForceLeave())
			original.Restart(sim.InvitedBy(leader))
			s.Soon(original.Follows(leader), leader.Clears(notListed))
		})
	}
}

func TestCloneCannotLeaveBeforeItIsNoticed(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("identity-cloned")
		leader, original := s.Pair()
		clone := s.New().SetDisk(original.Image())
		s.Soon(original.Follows(leader))
		s.Delay(sim.Around(original), time.Second)

		s.Refused(clone.Start().Leave(), "--reset-identity")
		s.Now(leader.Lists(original))
	})
}
