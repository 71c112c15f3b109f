package network

import (
	"net/netip"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/transport"
	"pace-node/test/sim"
)

const hub = "hub.test"

// move restarts the machines together, each at a new address.
func move(machines ...*sim.Machine) {
	for _, m := range machines {
		m.Crash()
	}
	for _, m := range machines {
		m.Addr = sim.Addr(100 + int(m.Addr.As4()[3]))
		m.Start()
	}
}

// behindNAT drops all new connections to m.
func behindNAT(s *sim.Sim, m *sim.Machine) {
	s.TCP.Firewall(func(_ netip.Addr, to netip.AddrPort) bool { return to.Addr() == m.Addr })
}

func TestLearnerFindsAMovedVoterByName(t *testing.T) {
	site := &dns{records: []transport.SRV{{Target: hub + ".", Port: 6674}}}
	for name, option := range map[string]sim.Option{"seed": sim.Seed(hub + ":6674"), "DNS SRV": site.option} {
		sim.Sub(t, name, func(s *sim.Sim) {
			s.UDP.Partition(sim.Everywhere)
			voter := s.Founder()
			s.TCP.Name(hub, voter.Addr)
			learner := voter.AddLearner(option)
			behindNAT(s, learner)

			move(voter)
			s.During(5*time.Minute, sim.Not(learner.Follows(voter)))
			s.TCP.Name(hub, voter.Addr)
			s.Within(2*time.Minute, learner.Follows(voter), knowsAt(learner, voter, voter.Endpoint()))
		})
	}
}

func TestSeedCannotReplaceAVoter(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("fleet-unreachable")
		s.UDP.Partition(sim.Everywhere)
		voter := s.Founder()
		s.TCP.Name(hub, voter.Addr)
		learner := voter.AddLearner(sim.Seed(hub + ":6674"))
		behindNAT(s, learner)

		impostor := s.Start(sim.WithFleetSecretOf(voter))
		s.Must(impostor.PreApprove(learner.ID(), learner.Key()))
		s.TCP.Name(hub, impostor.Addr)
		move(voter)
		s.During(5*time.Minute, learner.Lists(voter), sim.Not(learner.LedBy(impostor)))
		s.Now(learner.Reports("fleet-unreachable"))

		s.TCP.Name(hub, voter.Addr)
		s.Within(2*time.Minute, learner.Follows(voter))
	})
}

func TestMovedLeaderCallsMachinesWithoutASeed(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.UDP.Partition(sim.Everywhere)
		voter := s.Founder()
		learner := s.Start(sim.InvitedBy(voter))
		s.Soon(learner.Follows(voter))

		move(voter)
		s.Soon(learner.Follows(voter), knowsAt(learner, voter, voter.Endpoint()))
	})
}

func TestMovedLeaderKeepsCallingAfterARestart(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("fleet-unreachable")
		s.UDP.Partition(sim.Everywhere)
		voter := s.Founder()
		learner := s.Start(sim.InvitedBy(voter))
		s.Soon(learner.Follows(voter))

		learner.Stop()
		move(voter)
		s.Soon(knowsAt(voter, voter, voter.Endpoint()))
		voter.Restart()
		before := s.TCP.Dials()
		time.Sleep(20 * time.Minute)
		s.Now(func() bool { return s.TCP.Dials()-before <= 10 })

		s.Within(3*time.Minute, learner.Start().Follows(voter), knowsAt(learner, voter, voter.Endpoint()))
	})
}

func TestCallsDisturbNoMachineOutsideTheFleet(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.UDP.Partition(sim.Everywhere)
		voter, other := s.Founder(), s.Founder()
		left, gone := s.Start(sim.InvitedBy(voter)), s.Start(sim.InvitedBy(voter))
		s.Soon(left.Follows(voter), gone.Follows(voter))

		// One machine joins another fleet unnoticed. A stranger gets the address of the second.
		voter.Stop()
		s.Must(left.ForceLeave())
		left.Restart(sim.InvitedBy(other))
		s.Within(time.Minute, left.Follows(other))
		gone.Stop()
		stranger := s.New()
		stranger.Addr = gone.Addr
		s.Soon(stranger.Start(sim.InvitedBy(other)).Follows(other), voter.Start().Leads)

		s.During(6*time.Minute, left.Healthy, stranger.Healthy, voter.Healthy,
			sim.Not(shows(voter, left, api.Online)), sim.Not(shows(voter, gone, api.Online)))
		s.Now(voter.Counted(`pace_sessions_refused_total{reason="peer-key"}`))
		s.Equal(s.Log.Lines("reason=peer-key"), []string{})
	})
}

func TestAllVotersMoveAndOneHasAName(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.UDP.Partition(sim.Everywhere)
		seed := sim.Seed(hub + ":6674")
		a := s.Founder()
		s.TCP.Name(hub, a.Addr)
		b, c, learner := a.AddVoter(seed), a.AddVoter(seed), a.AddLearner(seed)
		behindNAT(s, learner)

		move(a, b, c)
		s.TCP.Name(hub, a.Addr)
		s.Within(3*time.Minute, sim.Agree(s.Machines...),
			knowsAt(a, a, a.Endpoint()), knowsAt(a, b, b.Endpoint()), knowsAt(a, c, c.Endpoint()))
		s.Soon(learner.Follows(s.Leader(a, b, c)))
	})
}
