package voters

import (
	"net/netip"
	"testing"
	"time"

	"pace-node/internal/node"
	"pace-node/test/sim"
)

// threeRoutedVoters starts voters that hear no beacons. They find the first one by a DNS name, which is seed.
func threeRoutedVoters(s *sim.Sim) (a, b, c *sim.Machine, seed sim.Option) {
	s.UDP.Partition(sim.Everywhere)
	a = s.Founder()
	s.TCP.Name("hub.test", a.Addr)
	seed = sim.Seed("hub.test:6674")
	return a, a.AddVoter(seed), a.AddVoter(seed), seed
}

func TestAllRoutedVotersChangeTheirConsensusPort(t *testing.T) {
	for name, dropped := range map[string]bool{"the old port is closed": false, "a firewall drops it": true} {
		sim.Sub(t, name, func(s *sim.Sim) {
			a, b, c, _ := threeRoutedVoters(s)
			for _, m := range s.Machines {
				m.Crash()
			}
			s.TCP.Firewall(func(_ netip.Addr, to netip.AddrPort) bool { return dropped && to.Port() == 6680 })
			for _, m := range s.Machines {
				m.Start(func(c *node.Config) { c.Settings.ListenRaft = ":7680" })
			}

			for _, m := range s.Machines {
				s.Soon(func() bool { return a.Entry(m).Endpoints.Raft == m.Addr.String()+":7680" })
			}
			wantWorkingFleet(s, a, b, c)
		})
	}
}

func TestRestartWhileAVoterIsOffRaisesNoAlarm(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, off, seed := threeRoutedVoters(s)
		learner := a.AddLearner(seed)
		off.Stop()

		for _, m := range []*sim.Machine{learner, b, a} {
			m.Restart()
			time.Sleep(20 * time.Second)
		}
		s.Soon(learner.Follows(s.Leader(a, b)))
		s.Equal(s.Log.Lines("reason=peer-key"), []string{})
	})
}
