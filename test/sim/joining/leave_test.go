package joining

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/machine/statedir"
	"pace-node/test/sim"
)

const keyRevoked = "own-key-revoked"

func TestLeaveWithdrawsAJoinRequestForAnHour(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := waiting(s)
		own := b.FleetID()
		s.Must(b.Leave())
		s.During(59*time.Minute, b.Is(formation.Solitary), b.In(own))
		s.Within(3*time.Minute, b.Asks(a))
	})
}

func TestLearnerLeavesAndMayReturn_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.Pair()
		s.Must(b.Leave())
		s.Now(sim.Not(b.In(a.FleetID())), sim.Not(a.Lists(b)), sim.Not(a.Revokes(b)), b.Clears(keyRevoked))
		audit := a.View().Audit()
		s.Equal(audit[len(audit)-1].What, "leave")
		s.Within(2*time.Second, func() bool { return b.Status().Peers.Sessions == 0 })

		s.During(59*time.Minute, b.Is(formation.Solitary))
		s.Within(5*time.Minute, b.WaitsAt(a))
		a.Enroll(b)
	})
}

func TestMachineThatConnectsRightAfterItsRemovalIsToldWhy(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.Pair()
		b.Stop()
		time.Sleep(time.Minute)
		s.Must(a.Remove(b))

		time.Sleep(100 * time.Millisecond)
		client := a.Connect(b.PrivateKey(), b.Addr)
		time.Sleep(time.Second) // Meanwhile, the leader closes the removed machine's older sessions.
		s.Equal(s.Refused(client.Call(wire.MethodFollow, sim.JSON(wire.FollowRequest{}))), wire.CodeRevoked)
	})
}

func TestLastVoterLeavesLast(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.Pair()
		old := a.FleetID()
		s.Refused(a.Leave(), "--force")
		s.Must(b.Leave())
		b.Stop()
		s.Must(a.Leave())
		s.Now(a.Is(formation.Solitary), sim.Not(a.In(old)))
		s.Must(a.Leave()) // It can be repeated.
	})
}

func TestLoneMachineLeavesTheFleetThatAChangeMade(t *testing.T) {
	for _, seeded := range []bool{false, true} {
		sim.Sub(t, fmt.Sprint("seeded ", seeded), func(s *sim.Sim) {
			leader, _ := s.Pair()
			s.Cut(sim.Around(s.New()))
			lone := s.Machines[2].Start()
			s.Must(lone.Write(5))
			s.Heal()
			s.Soon(lone.Reports("foreign-fleet-visible", "--fleet-id", "pacectl leave"))
			if seeded {
				s.UDP.Partition(sim.Around(lone))
				lone.Restart(sim.Seed(leader.Endpoint()))
			}

			s.Must(lone.Leave())
			s.Within(2*time.Second, lone.WaitsAt(leader), lone.Healthy)
			leader.Enroll(lone)
		})
	}
}

func TestRemovedMachineAsksAFleetThatItHasHeardBefore(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.Pair()
		s.Cut(sim.Around(a, b))
		other, _ := s.Pair()
		s.Heal()
		time.Sleep(20 * time.Second)
		s.Now(b.Reports("foreign-fleet-visible"))

		s.Must(a.Remove(b))
		s.Within(2*time.Second, b.WaitsAt(other))
	})
}

func TestLearnerCannotMakeAnotherLeave(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.Pair()
		c := a.AddLearner()
		b.Stop()
		client := a.Connect(b.PrivateKey(), b.Addr)
		s.Must(client.Call(wire.MethodMemberOp, []byte(`{"op":"withdraw","request":{"id":"`+c.ID()+`"}}`)))
		s.Equal(a.Lists(b)(), false)
		s.Now(a.Lists(c))
	})
}

func TestLeaveWithoutALeaderNeedsForce(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.Pair()
		a.Stop()
		start := time.Now()
		s.Refused(b.Leave(), "--force")
		s.Now(b.Is(formation.Learner), func() bool { return time.Since(start) <= 35*time.Second })

		answer := sim.Ask(b, api.Leave, api.LeaveOptions{Force: true})
		s.Contains(answer.Text, "pacectl remove "+b.Name)
		s.Now(b.Is(formation.Solitary), a.Start().Lists(b))
		s.Must(a.ForceLeave())
	})
}

func TestLeaveThatGetsNoAnswerEndsConsistently(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.Pair()
		s.Cut(sim.Everywhere)
		s.Refused(b.Leave())
		s.Heal()
		time.Sleep(2 * time.Minute)
		s.Now(func() bool { return b.Follows(a)() || !a.Lists(b)() && b.Mode() == formation.Solitary })
	})
}

func TestLeaveCanBeRepeatedAfterACrash(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		var leaving atomic.Bool
		var disk sim.Disk
		a, b := s.Founder(), s.New()
		a.Enroll(b.Start(s.At("node.move.record.before", func() {
			if leaving.Swap(false) {
				disk = b.Disk() // The leader has removed the machine, which has not recorded that yet.
			}
		})))
		leaving.Store(true)
		s.Must(b.Leave())
		b.Stop()
		a.Restart()

		s.Must(b.SetDisk(disk).Start().Leave())
		s.Soon(b.Is(formation.Solitary), b.Clears(keyRevoked))
	})
}

func TestRemovedLearnerBecomesSolitary(t *testing.T) {
	check := func(s *sim.Sim, a, b *sim.Machine, limit time.Duration) {
		s.Helper()
		s.Within(limit, b.Is(formation.Solitary), sim.Not(b.In(a.FleetID())), b.Reports(keyRevoked, a.FleetID()))
		s.Equal(len(a.Requests().Rows), 0)
		s.Refused(a.Approve(b), "--reset-identity")
		b.Restart()
		s.Within(time.Second, b.Reports(keyRevoked))
		s.During(3*time.Minute, b.Is(formation.Solitary), a.Revokes(b), a.Healthy)
	}
	sim.Sub(t, "connected", func(s *sim.Sim) {
		a, b := s.Pair()
		s.Must(a.Remove(b))
		check(s, a, b, time.Second)
	})
	sim.Sub(t, "stopped", func(s *sim.Sim) {
		a, b := s.Pair()
		b.Stop()
		s.Must(a.Remove(b))
		check(s, a, b.Start(), time.Second)
	})
	sim.Sub(t, "cut off", func(s *sim.Sim) {
		a, b := s.Pair()
		s.Cut(sim.Everywhere)
		time.Sleep(time.Minute)
		s.Must(a.Remove(b))
		s.During(30*time.Second, b.Is(formation.Learner))
		s.Heal()
		check(s, a, b, 45*time.Second)
	})
	sim.Sub(t, "restored from before it joined", func(s *sim.Sim) {
		a, b := s.Founder(), s.Start()
		disk := b.Image()
		a.Enroll(b).Stop()
		s.Must(a.Remove(b))
		check(s, a, b.SetDisk(disk).Start(), 30*time.Second)
		s.During(65*time.Minute, b.Is(formation.Solitary))
		s.Equal(a.Metric(`pace_enrollment_requests_refused_total{reason="revoked"}`), 1)
	})
}

func TestMachineThatLeftAsksAgainFromAnOldDisk(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.Founder(), s.Start()
		disk := b.Image()
		s.Must(a.Enroll(b).Leave())
		b.Stop()
		a.Enroll(b.SetDisk(disk).Start())
	})
}

func TestLearnerOnADiskFromBeforeItLeftIsToldToLeave(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("consensus-leader-silent", "fleet-unreachable")
		_, b := s.Pair()
		disk := b.Image()
		s.Must(b.Leave())
		b.Stop()
		b.SetDisk(disk).Start()
		s.Within(2*time.Minute, b.Reports("fleet-unreachable", "leave --force"))

		s.Must(b.ForceLeave())
		s.Soon(b.Is(formation.Solitary), b.Healthy)
	})
}

func TestResetCopyJoinsAsANewMachine(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, original := s.Pair()
		clone := s.New().SetDisk(original.Image())
		for range 2 { // The second reset is that of a removed machine.
			_, err := statedir.Reset(clone.Dir, statedir.Options{})
			s.Must(err)
			for name, content := range clone.Disk() {
				if !strings.HasPrefix(name, statedir.ArchiveDir) && strings.Contains(string(content), original.ID()) {
					s.Errorf("%s contains the old id", name)
				}
			}
			a.Enroll(clone.Start())
			s.Now(clone.Clears(keyRevoked))
			s.Must(a.Remove(clone))
			s.Soon(clone.Reports(keyRevoked), original.Follows(a))
			clone.Stop()
		}
	})
}

func TestRevocationInAnotherFleetDoesNotCount(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("fleet-unreachable", "fleet-split-healing")
		other, learner := s.Pair()
		s.Must(other.Remove(learner))
		s.Soon(learner.Is(formation.Solitary))
		s.Cut(sim.Around(other))
		leader := s.Start()
		s.Must(leader.PreApprove(learner.ID(), learner.Key()))
		voter := leader.AddVoter()
		s.Soon(learner.Follows(leader))

		// The learner still takes this machine for one of its voters.
		learner.Stop()
		s.Must(voter.Leave())
		leader.Stop()
		s.Heal()
		other.Enroll(voter)

		s.During(3*time.Minute, learner.Start().In(leader.FleetID()))
		s.Soon(learner.Follows(leader.Start()))
	})
}
