// Package recovery tests lost quorums, backups, split fleets and damaged disks.
package recovery

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/identity"
	"pace-node/internal/formation"
	"pace-node/internal/machine/statedir"
	"pace-node/test/sim"
)

func TestMain(m *testing.M) { sim.Main(m) }

const recoveredElsewhere = "fleet-recovered-elsewhere"

// takeOver stops the voters and recovers the fleet on m.
func takeOver(s *sim.Sim, m *sim.Machine, voters ...*sim.Machine) {
	s.Helper()
	for _, voter := range voters {
		voter.Stop()
	}
	time.Sleep(20 * time.Second)
	s.Must(m.Recover())
}

// recovered returns a stopped founder, the learner that has recovered its fleet, and another learner.
func recovered(s *sim.Sim) (founder, leader, learner *sim.Machine) {
	s.Helper()
	founder, leader = s.Pair()
	learner = founder.AddLearner()
	takeOver(s, leader, founder)
	return founder, leader, learner
}

// follow runs pacectl recover --follow on each machine, and waits for the result.
func follow(s *sim.Sim, leader *sim.Machine, machines ...*sim.Machine) {
	s.Helper()
	for _, m := range machines {
		s.Must(m.Follow(leader, ""))
		s.Soon(m.Follows(leader), m.Clears(recoveredElsewhere))
	}
}

func inEpoch(m *sim.Machine, epoch uint64) sim.Check {
	return func() bool { return m.View().Epoch() == epoch }
}

func TestRecoverOnALearner(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.Pair()
		removed := a.AddLearner()
		s.Must(a.Remove(removed))
		s.Must(a.Write(9))
		s.Soon(b.Follows(a), removed.Is(formation.Solitary))
		s.Refused(a.Recover())
		s.Refused(b.Recover(), a.Name)
		s.Refused(removed.Recover())

		a.Stop()
		time.Sleep(2 * time.Second)
		s.Refused(b.Recover()) // The leader may only be restarting.
		time.Sleep(20 * time.Second)
		s.Refused(b.Do(api.Recover.With(api.RecoverRequest{FleetID: removed.FleetID()})), a.FleetID())
		preview := sim.Ask(b, api.PreviewRecovery, api.None{})
		if preview.Members != 2 || len(preview.Voters) != 1 || len(preview.Lost) == 0 {
			s.Errorf("preview: %+v", preview)
		}

		s.Must(b.Recover())
		for range 2 {
			s.Now(b.Is(formation.Voter), b.Leads, b.In(a.FleetID()), inEpoch(b, 1), b.Lists(a), b.Revokes(removed))
			s.Equal(b.Written(), 9)
			b.Restart()
		}
		s.Contains(b.Archived(a.FleetID()), statedir.FollowDir)
		joiner := b.AddLearner()
		joiner.Restart()
		s.Soon(joiner.Follows(b), inEpoch(joiner, 1))
	})
}

func TestRecoverOnAVoter(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, c := s.ThreeVoters()
		learner := a.AddLearner()
		s.Must(a.Write(9))
		s.Soon(sim.Agree(a, c))
		s.Refused(c.Recover())

		takeOver(s, c, a, b)
		s.Now(c.Leads, inEpoch(c, 1), func() bool { return len(c.View().Audit()) > len(a.View().Audit()) })
		s.Equal(c.Written(), 9)
		follow(s, c, learner)

		// The lost voters return as a quorum of the old epoch.
		s.Soon(a.Start().Reports(recoveredElsewhere), b.Start().Reports(recoveredElsewhere))
		s.During(time.Minute, c.Leads, inEpoch(c, 1), learner.LedBy(c))
		follow(s, c, a, b)
		c.MakeVoter(a)
		s.Must(c.Write(11))
		s.Soon(sim.Agree(s.Machines...))
	})
}

func TestRecoverIsRefusedWhileAQuorumIsReachable(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("consensus-leader-silent")
		a := s.Founder()
		b := a.AddVoter()
		s.ConsensusBlocked.Store(true)
		s.TCP.Cut(a.Addr, b.Addr)
		time.Sleep(time.Minute)
		s.Now(sim.Not(a.Leads), sim.Not(b.Leads))
		s.Refused(b.Recover())
		takeOver(s, b, a)
	})
}

func TestRecoverRightAfterAStartWaitsForTheLeader(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, learner := s.Pair()
		s.Cut(sim.Everywhere)
		learner.Restart()
		time.AfterFunc(2*time.Second, func() { s.TCP.Partition(nil) })
		s.Refused(learner.Recover(), voter.Name)

		voter.Stop()
		learner.Restart()
		s.Must(learner.Recover())
	})
}

func TestNobodyFollowsARecoveryUnasked(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		founder, leader, learner := recovered(s)
		s.Soon(learner.Reports(recoveredElsewhere, leader.Name))
		preview := fmt.Sprint(sim.Ask(learner, api.PreviewRecovery, api.None{}).Lost)
		s.Contains(preview, leader.Name)
		s.Equal(strings.Contains(preview, leader.Key().String()), false)

		founder.Start()
		s.Within(2*time.Minute, founder.Reports(recoveredElsewhere), learner.Follows(founder), inEpoch(founder, 0))
		follow(s, leader, learner, founder)
		s.Now(founder.Reports("former-voter"))

		for _, m := range s.Machines {
			m.Restart()
		}
		s.Soon(leader.LeadsAll)
	})
}

func TestFollowRefusesTheWrongMachine(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		_, leader, learner := recovered(s)
		s.UDP.Partition(sim.Around(leader, learner))
		stranger := s.Start()
		s.Refused(learner.Do(api.FollowRecovery.With(api.RecoveredLeader{Key: "x"})))
		s.Refused(learner.Follow(learner, ""))
		s.Refused(learner.Follow(stranger, ""), ":6674")
		s.Refused(learner.Follow(stranger, stranger.Endpoint()), stranger.FleetID())
		s.Refused(leader.Follow(learner, ""))
		s.Refused(stranger.Follow(leader, leader.Endpoint()))
		s.Now(inEpoch(learner, 0), learner.Is(formation.Learner))
		follow(s, leader, learner)
	})
}

func TestFollowRespectsThePin(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		founder, leader, learner := recovered(s)
		s.Allow("pin-disagrees")
		learner.Restart(sim.Pin(leader.FleetID(), sim.Key(1).Public()))
		s.Refused(learner.Follow(leader, ""), "--fleet-id", leader.Key().String())

		// The pin may name the key that admitted the machine, or the one that it follows now.
		for _, key := range []identity.PublicKey{founder.Key(), leader.Key()} {
			learner.Restart(sim.Pin(leader.FleetID(), key))
			s.Must(learner.Follow(leader, ""))
			learner.Restart()
			s.Soon(learner.Follows(leader), learner.Clears("pin-disagrees"))
		}
	})
}

func TestRemovalInAnotherEpochDoesNotCount(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, learner := s.Pair()
		leader := voter.AddVoter()
		takeOver(s, leader, voter)
		s.Must(leader.Remove(voter))
		s.Must(leader.Remove(learner))

		s.Soon(voter.Start().Reports(recoveredElsewhere))
		s.During(3*time.Minute, voter.Is(formation.Voter), learner.Is(formation.Learner))
		s.Refused(voter.Follow(leader, ""), "--reset-identity")
		s.Refused(learner.Follow(leader, ""), "--reset-identity")
	})
}

func TestRemovingTheRecoveredMachineEndsTheAlert(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		founder, leader, learner := recovered(s)
		s.Within(2*time.Minute, founder.Start().Reports(recoveredElsewhere), learner.Follows(founder))
		s.Must(founder.Remove(leader))
		s.Soon(learner.Revokes(leader), founder.Healthy, learner.Healthy)
		s.During(3*time.Minute, founder.Healthy, learner.Healthy)
	})
}

func TestEachRecoveryStartsAnEpoch(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		_, b, c := recovered(s)
		follow(s, b, c)
		takeOver(s, c, b)
		s.Within(2*time.Minute, inEpoch(c, 2), b.Start().Reports(recoveredElsewhere))
		follow(s, c, b)
		takeOver(s, b, c)
		s.Now(b.Leads, inEpoch(b, 3))
	})
}

func TestAllVotersWereReplacedWhileALearnerWasOff(t *testing.T) {
	for name, known := range map[string]bool{"by a learner it knows": true, "by a new machine": false} {
		sim.Sub(t, name, func(s *sim.Sim) {
			s.Allow("fleet-unreachable", "fleet-split-healing")
			founder, learner := s.Pair()
			leader := s.New()
			if known {
				founder.Enroll(leader.Start())
				learner.Stop()
			} else {
				learner.Stop()
				founder.Enroll(leader.Start())
			}
			founder.MakeVoter(leader)
			s.Must(founder.Leave())
			founder.Stop()

			learner.Start()
			s.Within(5*time.Minute, learner.Reports("fleet-unreachable", leader.Endpoint()))
			s.Now(sim.Not(learner.Reports("fleet-unreachable", leader.Key().String())))
			follow(s, leader, learner)
			s.Soon(learner.Clears("fleet-unreachable"))
		})
	}
}
