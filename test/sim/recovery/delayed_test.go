package recovery

// A full disk delays each change of a machine's role, and the node retries once a minute. So several changes can wait
// at once. A change that fails goes to the end of that queue, so the pauses in these tests choose the order.

import (
	"os"
	"testing"
	"time"

	"pace-node/internal/formation"
	"pace-node/test/sim"
)

// delayPromotion promotes a learner that cannot save its new role.
func delayPromotion(s *sim.Sim, leader, learner *sim.Machine) {
	s.Allow("consensus-leader-silent")
	learner.BreakDisk(sim.DiskFull)
	s.Must(leader.Promote(learner))
	s.Soon(learner.Reports(moveRefused))
}

// recoverElsewhere returns a learner with a delayed promotion, and another machine that has then recovered the fleet.
// The learner's disk works again. It was told to follow, and its next retry is less than 30 seconds away.
func recoverElsewhere(s *sim.Sim) (learner, recovered *sim.Machine) {
	lost, learner := s.Pair()
	recovered = lost.AddLearner()
	delayPromotion(s, lost, learner)
	lost.Stop()
	time.Sleep(65 * time.Second)
	s.Must(recovered.Recover())

	learner.FixDisk()
	s.Refused(learner.Follow(recovered, ""))
	return learner, recovered
}

func TestDelayedRecoveryEndsOnceTheMachineFollowsAnother(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		learner, recovered := recoverElsewhere(s)
		s.Refused(learner.Recover())
		s.Within(2*time.Minute, learner.Follows(recovered), learner.Clears(moveRefused))
		s.During(2*time.Minute, learner.Is(formation.Learner), recovered.Leads)
	})
}

func TestDelayedPromotionEndsOnceTheMachineFollowsARecovery(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		learner, recovered := recoverElsewhere(s)
		learner.BreakDisk(sim.DiskFull)
		time.Sleep(time.Minute)
		learner.FixDisk()
		s.Within(2*time.Minute, learner.Follows(recovered), learner.Clears(moveRefused))
		s.During(2*time.Minute, learner.Is(formation.Learner))
	})
}

func TestRecoverySucceedsAfterADelayedPromotion(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		lost, learner := s.Pair()
		delayPromotion(s, lost, learner)
		lost.Stop()
		time.Sleep(100 * time.Second)

		// A full disk may leave this file empty. The new voter then has its whole log, but has applied none of it.
		s.Must(os.Truncate(learner.Path("consensus/applied"), 0))
		learner.FixDisk()
		s.Must(learner.Recover())
		s.Equal(learner.View().Epoch(), uint64(1))
		s.Soon(learner.Leads)
	})
}

// Even a moment as a learner would make the fleet's last voter delete its secrets.
func TestRecoveryEndsADelayedDemotion(t *testing.T) {
	for _, fullFor := range []time.Duration{0, time.Minute, 2 * time.Minute} {
		sim.Sub(t, fullFor.String(), func(s *sim.Sim) {
			s.Allow("consensus-leader-silent")
			lost, alsoLost, voter := s.ThreeVoters()
			voter.BreakDisk(sim.DiskFull)
			s.Must(lost.Demote(voter))
			s.Within(time.Minute, voter.Reports(moveRefused))
			alsoLost.Stop()
			lost.Stop()
			time.Sleep(70 * time.Second)

			s.Refused(voter.Recover())
			time.Sleep(fullFor)
			voter.FixDisk()
			s.Within(time.Minute, voter.Leads)
			s.During(2*time.Minute, voter.Leads)
			s.Equal(len(s.Log.Lines("because=demoted")), 0)
		})
	}
}
