package voters

import (
	"context"
	"io"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/machine/config"
	"pace-node/test/sim"
)

func TestPromoteEndsOnlyOnceTheMachineRunsAsAVoter(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, c := s.ThreeVoters()
		promote := func(m *sim.Machine) int {
			node := s.Leader(a, b, c).API()
			env := cli.Env{Host: sim.Workstation{}, Node: node.AsAdmin, Stdout: io.Discard, Stderr: io.Discard}
			return cli.Run(s.Context(), env, []string{"promote", m.Name, "--state-dir=" + s.TempDir()})
		}

		healthy := a.AddLearner()
		s.Equal(promote(healthy), config.ExitOK)
		s.Now(healthy.Is(formation.Voter))

		// The fleet records this machine as a voter, but the machine cannot save its new role.
		stuck := a.AddLearner()
		stuck.BreakDisk(sim.DiskFull)
		s.Equal(promote(stuck), config.ExitFailed)
		s.Equal(a.Entry(stuck).Role, fleet.RoleVoter)
		s.Now(stuck.Is(formation.Learner))
	})
}

func TestPromoteLeaderFailsUnlessTheVoterLeads(t *testing.T) {
	for name, fault := range map[string]sim.DiskFault{
		"it loses the election":              {"vote"},
		"it wins before its promotion ended": sim.DiskFull,
	} {
		sim.Sub(t, name, func(s *sim.Sim) {
			a, b, c := s.ThreeVoters()
			voter := a.AddLearner()
			handOver := func() int {
				node := s.Leader(a, b, c).API()
				via := func(ctx context.Context, r api.Request) ([]byte, error) {
					if r.Route == api.Here { // As with --scheduler, the node describes only what it knows itself.
						return node.Operate(ctx, c.Peer(), r.Method, r.Payload)
					}
					return node.AsAdmin(ctx, r)
				}
				env := cli.Env{Host: sim.Workstation{}, Node: via, Stdout: io.Discard, Stderr: io.Discard}
				args := []string{"promote", voter.Name, "--leader", "--state-dir=" + s.TempDir()}
				return cli.Run(s.Context(), env, args)
			}

			voter.BreakDisk(fault)
			s.Must(a.Promote(voter))
			s.Soon(func() bool { return a.Entry(voter).Role == fleet.RoleVoter })
			s.Equal(handOver(), config.ExitFailed)
			s.Now(sim.Not(voter.Leads))

			voter.FixDisk()
			s.Within(2*time.Minute, voter.VotesWith(a))
			s.Equal(handOver(), config.ExitOK)
			s.Now(voter.Leads)
		})
	}
}
