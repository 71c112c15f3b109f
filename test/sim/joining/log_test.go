package joining

import (
	"context"
	"testing"

	"pace-node/internal/api"
	"pace-node/test/sim"
)

func TestLogNamesWhoChangedTheFleet(t *testing.T) {
	t.Setenv("SUDO_USER", "alice")
	sim.Run(t, func(s *sim.Sim) {
		leader, voter, _ := s.ThreeVoters()
		joiner := s.Start()
		s.Soon(joiner.WaitsAt(leader))

		alice := operator{Sim: s, node: func(ctx context.Context, r api.Request) ([]byte, error) {
			return leader.API().Operate(ctx, voter.Peer(), r.Method, r.Payload)
		}}
		alice.run(0, "approve", "--key="+joiner.Key().String())
		s.Equal(leader.Entry(joiner).ApprovedBy, leader.Key()) // A pin needs the key that has signed the approval.
		alice.run(0, "promote", joiner.Name)
		alice.run(0, "demote", joiner.Name)
		alice.run(0, "invite")
		alice.run(0, "rollout", "pause")
		alice.run(0, "rollout", "resume")
		alice.run(0, "hold", joiner.Name)
		alice.run(0, "release", joiner.Name)

		var actions []string
		for _, entry := range sim.Ask(leader, api.GetAudit, api.None{}).Entries {
			if entry.Login == "alice" && entry.ByName == voter.Name {
				actions = append(actions, entry.Did)
			}
		}
		want := []string{"approve", "role", "role", "invite", "queue-pause", "queue-resume", "hold", "release"}
		s.Equal(actions, want)
	})
}
