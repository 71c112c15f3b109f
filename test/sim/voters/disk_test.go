package voters

import (
	"testing"
	"time"

	"pace-node/internal/wire"
	"pace-node/test/sim"
)

func TestLeaderWithAFullDiskHandsOver(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, c := s.ThreeVoters()
		b.BreakDisk(sim.DiskFull)
		s.Soon(b.Reports("state-dir-nearly-full"))
		a.BreakDisk(sim.DiskFull)
		s.Soon(c.Leads)

		c.BreakDisk(sim.DiskFull)
		s.During(2*time.Minute, c.Leads, c.Counts("pace_consensus_term", c.Metric("pace_consensus_term")))

		a.FixDisk()
		s.Soon(a.Leads)
	})
}

func TestChangeIsRedirectedWhenTheLeaderCannotWriteItsLog(t *testing.T) {
	for name, fault := range map[string]sim.DiskFault{"full": sim.LogFull, "read-only": sim.DiskReadOnly} {
		sim.Sub(t, name, func(s *sim.Sim) {
			a, b, c := s.ThreeVoters()
			a.BreakDisk(fault)
			s.Equal(s.Refused(a.Write(5), "cannot write"), wire.CodeNotLeader)
			s.Must(s.Leader(b, c).Write(6))

			a.FixDisk()
			s.Soon(sim.Agree(a, b, c), a.Healthy)
		})
	}
}
