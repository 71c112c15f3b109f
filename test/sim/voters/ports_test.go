package voters

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/test/sim"
)

// closePort drops new connections to an endpoint. Open ones survive, as with most firewalls.
func closePort(s *sim.Sim, endpoint string) {
	s.TCP.Firewall(func(_ netip.Addr, to netip.AddrPort) bool { return to.String() == endpoint })
}

func TestStatusWarnsOfAVotersClosedPort(t *testing.T) {
	for name, choose := range map[string]func(a, b *sim.Machine) (*sim.Machine, string){
		"leader's fleet port":     func(a, _ *sim.Machine) (*sim.Machine, string) { return a, a.Endpoint() },
		"leader's consensus port": func(a, _ *sim.Machine) (*sim.Machine, string) { return a, a.RaftEndpoint() },
		"follower's fleet port":   func(_, b *sim.Machine) (*sim.Machine, string) { return b, b.Endpoint() },
	} {
		sim.Sub(t, name, func(s *sim.Sim) {
			a, b, c := s.ThreeVoters()
			voter, endpoint := choose(a, b)
			time.Sleep(15 * time.Second)
			closePort(s, endpoint)
			s.Within(3*time.Minute, a.Reports(disconnected, "On "+voter.Name), c.HasProblem(disconnected, endpoint))

			s.TCP.Firewall(nil)
			s.Within(time.Minute, a.Clears(disconnected))
		})
	}
}

func TestStatusWarnsOfVotersThatAdmitOnlyVoters(t *testing.T) {
	for name, closed := range map[string][]int{"all": {0, 1, 2}, "the leader": {0}, "a follower": {2}} {
		sim.Sub(t, name, func(s *sim.Sim) {
			a, b, c := s.ThreeVoters()
			voters := []*sim.Machine{a, b, c}
			learner := a.AddLearner()
			closeToLearner := func(endpointOf func(*sim.Machine) string) {
				s.TCP.Firewall(func(from netip.Addr, to netip.AddrPort) bool {
					isClosed := func(i int) bool { return endpointOf(voters[i]) == to.String() }
					return from == learner.Addr && slices.ContainsFunc(closed, isClosed)
				})
			}

			closeToLearner((*sim.Machine).RaftEndpoint) // control: learners do not need that port
			s.During(3*time.Minute, a.Clears(disconnected))

			closeToLearner((*sim.Machine).Endpoint)
			s.Within(4*time.Minute, b.HasProblem(disconnected, learner.Name))

			s.TCP.Firewall(nil)
			s.Within(time.Minute, a.Clears(disconnected))
		})
	}
}

func TestPromotedWatcherIsReplacedByALearner(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, watcher := s.Pair()
		time.Sleep(time.Minute)
		learner := voter.AddLearner()
		voter.MakeVoter(watcher)
		s.TCP.Firewall(func(from netip.Addr, to netip.AddrPort) bool {
			return from == learner.Addr && to.Addr() == voter.Addr
		})
		s.Within(4*time.Minute, voter.HasProblem(disconnected, voter.Endpoint()))
	})
}

func TestStatusWarnsOfTheOnlyVotersClosedPort_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, learner := s.Pair()
		time.Sleep(time.Minute)
		closePort(s, voter.Endpoint())
		warning := voter.HasProblem(disconnected, voter.Endpoint())
		s.Within(4*time.Minute, warning, learner.HasProblem(disconnected))

		s.TCP.Firewall(nil)
		s.Within(time.Minute, voter.Clears(disconnected))

		// The warning outlasts the last machine that can test the port, but not the fleet.
		closePort(s, voter.Endpoint())
		s.Within(4*time.Minute, warning)
		learner.Stop()
		s.During(2*time.Minute, warning)
		s.Must(voter.Remove(learner))
		s.Soon(voter.Clears(disconnected))
	})
}

func TestAnotherLearnerTakesOverTheWatch(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, first := s.Pair()
		time.Sleep(time.Minute)
		voter.AddLearner()
		closePort(s, voter.Endpoint())
		first.Crash()
		s.Within(4*time.Minute, voter.HasProblem(disconnected))
	})
}

func TestOpenPortOfTheOnlyVoterGetsNoWarning(t *testing.T) {
	firewall := func(s *sim.Sim, machines ...*sim.Machine) {
		s.TCP.Firewall(func(from netip.Addr, to netip.AddrPort) bool {
			isInvolved := func(m *sim.Machine) bool { return m.Addr == from || m.Addr == to.Addr() }
			return slices.ContainsFunc(machines, isInvolved)
		})
	}
	for name, event := range map[string]func(s *sim.Sim, voter, learner *sim.Machine){
		"learner is off":       func(_ *sim.Sim, _, learner *sim.Machine) { learner.Stop() },
		"learner is unplugged": func(s *sim.Sim, _, learner *sim.Machine) { s.Cut(sim.Around(learner)) },
		"slow link": func(s *sim.Sim, _, learner *sim.Machine) {
			s.Delay(sim.Around(learner), 1500*time.Millisecond)
			learner.Restart()
		},
		"most learners have a firewall": func(s *sim.Sim, voter, learner *sim.Machine) {
			blocked := []*sim.Machine{learner}
			for range 3 {
				blocked = append(blocked, voter.AddLearner())
			}
			voter.AddLearner()
			firewall(s, blocked...)
		},
		"restarts": func(_ *sim.Sim, voter, learner *sim.Machine) {
			for i := range 6 {
				[]*sim.Machine{voter, learner}[i%2].Restart()
				time.Sleep(time.Duration(3*i) * time.Second)
			}
		},
	} {
		sim.Sub(t, name, func(s *sim.Sim) {
			voter, learner := s.Pair()
			time.Sleep(time.Minute)
			event(s, voter, learner)
			time.Sleep(8 * time.Minute)
			s.Equal(len(s.Log.Lines("id="+disconnected)), 0)
		})
	}
}

// A learner may be on a metered link, and a TLS handshake costs as much as five idle minutes.
func TestIdleLearnerOpensNoSessions(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter := s.Founder()
		learner := s.Start(sim.InvitedBy(voter))
		time.Sleep(time.Minute)
		const requests = `pace_requests_total{verb="AdminOp"}`
		before := learner.Metric(requests)
		dials := s.TCP.Dials()
		time.Sleep(10 * time.Minute)

		s.Equal(before > 0, true)
		s.Equal(learner.Metric(requests), before)
		s.Equal(s.TCP.Dials()-dials, 4)
		s.Equal(voter.Metric(`pace_sessions_refused_total{reason="handshake"}`), 0)
		s.Equal(voter.StatusOf(learner).Status, api.Online)
	})
}
