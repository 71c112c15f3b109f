package rollouts

import (
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/planner"
)

func TestLevelOfAMachineThatFallsSilentInItsAttempt(t *testing.T) {
	for name, test := range map[string]struct {
		place, maxFailures int
		level, whenHeld    api.Level
	}{
		"a laptop":                       {2, 3, api.Warning, api.OK},
		"a laptop that stops the change": {2, 1, api.Critical, api.Critical},
		"a canary":                       {1, 3, api.Critical, api.Critical},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 2, func(s *site) {
				s.policy.MaxFailures = test.maxFailures
				silent := s.cutOffBy("good", test.place)
				s.wantState(planner.Missing, silent)
				s.wantVerdict(s.leader(), test.level, silent.Name)

				s.do(api.Hold, silent)
				s.wait(time.Second)
				s.wantVerdict(s.leader(), test.whenHeld, "")
				s.Equal(len(s.leader().View().Rollout().Failures), 1)
			})
		})
	}
}
