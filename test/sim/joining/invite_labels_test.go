package joining

import (
	"strings"
	"testing"

	"pace-node/internal/cli"
	"pace-node/internal/executor/trust"
	"pace-node/test/sim"
)

// joinAsWeb runs pacectl join on m with an invite for role=web, and returns the output.
func joinAsWeb(s *sim.Sim, voter, m *sim.Machine) string {
	s.Helper()
	_, printed, _ := strings.Cut(operatorOn(s, voter).run(0, "invite", "--label=role=web"), "PACE_JOIN=")
	invite := strings.Fields(printed)[0]

	var out strings.Builder
	env := cli.Env{Host: sim.Workstation{}, Node: m.API().AsAdmin, Stdout: &out, Stderr: &out}
	if status := cli.Run(s.Context(), env, []string{"join", invite, "--state-dir=" + m.Dir}); status != 0 {
		s.Fatalf("pacectl join exited with %d:\n%s", status, &out)
	}
	return out.String()
}

// wantRole checks both the fleet's copy of the label, and the one that m's scripts see.
func wantRole(s *sim.Sim, voter, m *sim.Machine, role string) {
	s.Helper()
	record, err := trust.Locate(m.Dir).ReadLabels()
	s.Must(err)
	s.Equal(record.Assigned()["role"], role)
	s.Equal(voter.Entry(m).Labels["role"], role)
}

func TestInviteGivesAMemberNoLabel(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, member := s.Pair()
		output := joinAsWeb(s, voter, member)
		wantRole(s, voter, member, "")

		_, advice, _ := strings.Cut(output, "pacectl ")
		advice, _, _ = strings.Cut(advice, "\n")
		operatorOn(s, voter).run(0, strings.Fields(advice)...)
		s.Equal(voter.Entry(member).Labels["role"], "web")
	})
}

func TestInviteLabelsAMachineThatIsApprovedInAdvance(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.UDP.Partition(sim.Everywhere)
		voter, joiner := s.Founder(), s.Founder()
		s.Must(voter.PreApprove(joiner.ID(), joiner.Key()))

		joinAsWeb(s, voter, joiner)
		wantRole(s, voter, joiner, "web")
	})
}
