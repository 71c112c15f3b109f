package recovery

import (
	"testing"
	"time"

	"pace-node/test/netsim"
	"pace-node/test/sim"
)

const notFollowing = "machine-not-following"

func TestLearnerThatDoesNotKnowItsLeaderIsNotOnline(t *testing.T) {
	for _, fix := range []string{"follow", "confirm", "remove", "switch off"} {
		sim.Sub(t, fix, func(s *sim.Sim) {
			x := newShops(s)
			kiosk := x.addKiosk(x.voter)
			kiosk.Stop()
			leader := x.voter.MakeVoter(x.addLearner(x.voter))
			s.Must(x.voter.Leave())
			x.voter.Stop()

			kiosk.Start(sim.Seed(leader.Endpoint()))
			s.During(time.Minute, sim.Not(leader.Sees(kiosk)))
			s.Now(leader.HasProblem(notFollowing, kiosk.Name, "--follow="+leader.Key().String()))

			switch fix {
			case "follow":
				s.Must(kiosk.Follow(leader, ""))
				s.Soon(leader.Sees(kiosk))
			case "confirm":
				x.mustConfirm(0, leader)
				s.Soon(leader.Sees(kiosk))
			case "remove":
				s.Must(leader.Remove(kiosk))
			case "switch off":
				kiosk.Stop()
			}
			s.Soon(leader.Clears(notFollowing))
		})
	}
}

// The learner greets the new leader first, and only then hears of it from a voter that it knows.
func TestLearnerIsOnlineOnceItHasHeardOfItsLeader(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		kiosk := x.addKiosk(x.voter)
		kiosk.Stop()
		leader := x.voter.MakeVoter(x.addLearner(x.voter))
		x.voter.HandOver(leader)

		s.Cut(sim.Between(kiosk, x.voter))
		kiosk.Start(sim.Seed(leader.Endpoint()))
		s.Within(searchTime, leader.Reports(notFollowing), x.voter.HasProblem(notFollowing))
		s.Heal()
		s.Within(time.Minute, leader.Sees(kiosk), leader.Clears(notFollowing))
	})
}

// A restored voter dials all machines of its backup, also one that has left since.
func TestMachineThatHasLeftIsNotOnline(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		gone := x.addLearner(x.voter)
		backup := x.voter.Backup()
		s.Must(gone.Leave())
		x.voter.Crash()

		voter := x.restoreAt(sim.Addr(100), backup)
		s.During(time.Minute, voter.Lists(gone), sim.Not(voter.Sees(gone)))
	})
}

func TestMachineThatTheBackupLacksFindsTheVoterByItsBeacon(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		s.UDP.Set(netsim.Knobs{})
		x.addLearner(x.voter).Stop()
		backup := x.voter.Backup()
		late := x.addLearner(x.voter)
		x.voter.Crash()

		voter := x.restoreAt(sim.Addr(100), backup)
		s.During(searchTime, unmoved(late)) // A beacon alone moves nobody.
		s.Must(voter.Confirm(x.ops))
		s.Within(2*time.Minute, late.WaitsAt(voter))
	})
}
