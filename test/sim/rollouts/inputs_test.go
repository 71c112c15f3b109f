package rollouts

import (
	"testing"

	"pace-node/internal/api"
	"pace-node/internal/rollout/plan"
)

// These tests are about what apply reads: secrets, and the helper's files.

func TestRevertingGetsNoRemovedSecret(t *testing.T) {
	runWithSecrets(t, 1, 1, func(s *safe) {
		birch := s.hosts[1]
		s.set(first, birch.ID())
		s.wantSeen(birch, first)
		needsIt := func(h *host) bool { return s.read(h) != nil || h == birch && s.seen[h][len(s.seen[h])-1] == "-" }
		s.rollOut(change{name: "needs it", apply: failsIf(needsIt)})
		s.wantSeen(birch, first)

		s.Must(s.leader().Do(api.RemoveSecret.With(api.SecretRef{Name: "password"})))
		s.wantState(plan.Failed, birch)
		s.locked(func() { s.Equal(s.seen[birch], []string{"-", "-"}) })
		s.Equal(len(birch.holders(first)), 0)

		s.set(second, birch.ID())
		s.wantState(plan.UpToDate, birch)
	})
}
