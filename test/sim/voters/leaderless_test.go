package voters

import (
	"net/netip"
	"testing"
	"time"

	"pace-node/test/sim"
)

// The learner waits long for each unplugged voter that it tries, and follows none meanwhile.
func TestLearnerNamesNoLeaderWhileTwoOfThreeVotersAreUnplugged_Quick(t *testing.T) {
	for i, survivor := range []string{"leader", "first follower", "second follower"} {
		sim.Sub(t, survivor, func(s *sim.Sim) {
			s.Allow("consensus-leader-silent", "voters-disconnected")
			a, b, c := s.ThreeVoters()
			learner := a.AddLearner()
			time.Sleep(time.Minute)
			knowsNoLeader := func() bool { return learner.Status().Leader == nil }

			kept := []*sim.Machine{a, b, c}[i]
			s.Cut(func(x, y netip.Addr) bool { // Only the learner and the survivor reach each other.
				return x != y && !(x == learner.Addr && y == kept.Addr) && !(x == kept.Addr && y == learner.Addr)
			})
			if kept == a {
				s.Within(25*time.Second, knowsNoLeader)
			} else {
				time.Sleep(25 * time.Second) // Until its session with the leader ends, the learner may believe in it.
			}
			s.During(time.Minute, knowsNoLeader)

			s.Heal()
			s.Soon(learner.Follows(s.Leader(a, b, c)))
		})
	}
}
