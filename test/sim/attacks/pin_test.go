package attacks

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/formation"
	"pace-node/internal/node"
	"pace-node/test/sim"
)

// pinnedFounder starts a fleet of one that is pinned to itself, so that it never yields.
func pinnedFounder(s *sim.Sim) (*sim.Machine, sim.Option) {
	a := s.Start()
	pin := sim.Pin(a.FleetID(), a.Key())
	a.Restart(pin)
	time.Sleep(2 * time.Second)
	return a, pin
}

// refuses checks that a pinned machine reports a fleet or a key, and stays away from the other machine.
func refuses(s *sim.Sim, m, other *sim.Machine, reported string) {
	s.Helper()
	s.Within(2*time.Minute, m.Reports(foreignFleet, reported), m.Counted("pace_formation_pin_refusals_total"))
	s.During(time.Minute, sim.Not(m.Is(formation.Learner)), func() bool { return other.RequestOf(m).ID == "" })
}

func TestPinRefusesAnOlderFleet_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		foreign := s.Start(sim.FoundedAt(sim.LongAgo))
		s.Must(foreign.AutoApprove(time.Hour))
		a, pin := pinnedFounder(s)
		refuses(s, a, foreign, foreign.FleetID())
		a.Stop()

		unpinned, pinned := s.Start(), s.Start(pin, sim.FoundedAt(sim.LongAgo))
		s.Soon(unpinned.Follows(foreign))
		refuses(s, pinned, foreign, foreign.FleetID())
		a.Start().Enroll(pinned) // although it is the newest of all
	})
}

func TestPinRefusesItsFleetIDUnderAnotherKey(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("fleet-unreachable")
		a, pin := pinnedFounder(s)
		a.Stop()
		impostor := s.Start(sim.WithFleetSecretOf(a))
		s.Must(impostor.AutoApprove(time.Hour))
		s.Soon(impostor.In(a.FleetID()), s.Start().Follows(impostor))

		byBeacon, bySeed := s.Start(pin), s.New(pin, sim.Seed(impostor.Endpoint()))
		s.UDP.Partition(sim.Around(bySeed))
		refuses(s, byBeacon, impostor, impostor.Key().String())
		refuses(s, bySeed.Start(), impostor, impostor.Key().String())
		a.Start().Enroll(byBeacon)
	})
}

func TestPinRefusesAnImpostorAtTheLeadersAddress(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, pin := pinnedFounder(s)
		unpinned, pinned := s.Start(), s.Start(pin)
		s.Soon(unpinned.WaitsAt(a), pinned.WaitsAt(a))
		a.Stop()
		s.UDP.Partition(sim.Everywhere)
		impostor := s.New(sim.WithFleetSecretOf(a))
		impostor.Addr = a.Addr
		s.Must(impostor.Start().AutoApprove(time.Hour))

		s.Within(2*time.Minute, unpinned.Follows(impostor))
		refuses(s, pinned, impostor, impostor.Key().String())
	})
}

func TestPinAppliesToTheLeaderThatALearnerNames(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader, learner := s.Pair()
		s.UDP.Partition(sim.Around(leader))
		refuses(s, s.Start(sim.Pin(leader.FleetID(), learner.Key())), leader, leader.Key().String())

		pasted := s.Start(func(c *node.Config) { c.Settings.FleetID = learner.Status().PinForOthers })
		s.Contains(pasted.Status().OwnPin, leader.FleetID(), leader.Key().String())
		leader.Enroll(pasted)
		s.Now(pasted.Clears("pin-disagrees"))
	})
}

func TestPinDoesNotHelpAgainstAStolenKey(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, pin := pinnedFounder(s)
		a.Stop()
		thief := s.New().SetDisk(a.Disk()).Start()
		s.Must(thief.AutoApprove(time.Hour))
		s.Soon(s.Start(pin).Follows(thief))
		refuses(s, s.Start(sim.Pin(a.FleetID(), sim.Key(0).Public())), thief, a.Key().String())
	})
}

func TestPinnedMemberFollowsLaterVoters(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, pin := pinnedFounder(s)
		member, b := a.AddLearner(pin), a.AddVoter(sim.Provisioner)
		s.Must(a.Remove(a))
		s.Within(2*time.Minute, member.Follows(b), member.ProvisionedBy(b))
		member.Restart()
		s.Soon(member.Follows(b), member.Clears("pin-disagrees"))
	})
}

func TestMemberWithTheWrongPinTakesNoWork(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("pin-disagrees")
		a, b := s.Pair()
		b.Stop()
		a.Restart(sim.Provisioner)
		for _, wrong := range []sim.Option{
			sim.Pin(strings.Repeat("1", 32), a.Key()),
			sim.Pin(a.FleetID(), sim.Key(0).Public()),
		} {
			s.Soon(b.Start(wrong).Follows(a), b.Reports("pin-disagrees"))
			s.Contains(fmt.Sprint(sim.SendStep(a, b, api.OrderInventory, api.None{})), "--fleet-id")
			s.Now(sim.Not(b.TakesWorkFrom(a)))
			s.During(2*time.Minute, func() bool { return !b.Query().Wants && b.Manifest() == "" })
			b.Stop()
		}
		s.Soon(b.Start(sim.Pin(a.FleetID(), a.Key())).ProvisionedBy(a), b.Clears("pin-disagrees"))
	})
}
