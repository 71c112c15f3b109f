package rollouts

import (
	"fmt"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

// These tests show what the status says if commands come faster than a canary's results, or one machine is at fault.

func withCheck(name string) change {
	return change{name: name, check: func(*host) error { return nil }}
}

func TestFixThatWaitsForASoakHasAdvice(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		s.rollOut(v1)
		s.soakSubtle()
		s.push(v2)
		s.wantRuns(v2.name, 0)
		s.wantNoSuggestion(s.advice(), "hold") // The canary would keep the bad push.

		command := s.suggested(s.wantExit(s.pacectl("rollout"), 0), "rollback")
		s.Equal(s.suggested(s.wantExit(s.pacectl("status"), 0), "rollback"), command)
		s.signs(0, append(command, "--yes")...)
		s.wantInstalled(v1.name, s.hosts...)
	})
}

func TestStatusWarnsIfPushesReachOnlyTheCanary(t *testing.T) {
	for name, isStaged := range map[string]bool{"in one stage": false, "in an earlier stage": true} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 1, func(s *site) {
				voter, canary := s.hosts[0], s.hosts[1]
				s.rollOut(v1)
				if isStaged {
					s.policy.Order = fleet.Order{{Only: fleet.Selector{canary.ID()}}}
				}

				s.policy.Soak = 30 * time.Second
				for i := range 4 {
					s.wantVerdict(voter, api.OK, "")
					s.push(withCheck(fmt.Sprint("edit", i)))
					s.wait(15 * time.Second)
				}
				s.Now(voter.HasProblem(conditions.CanaryWaiting.ID, voter.Name))

				s.wantState(planner.UpToDate, s.hosts...)
				s.wantVerdict(voter, api.OK, "")
			})
		})
	}
}

func TestHoldIsAdvisedForACanaryThatFailsAgain(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		broken := s.hosts[1]
		good := change{name: "good", apply: failsIf(func(h *host) bool { return h == broken })}
		advice := s.wantExit(s.startPush(good), 1)
		s.wantNoSuggestion(advice, "hold")

		resume := s.suggested(advice, "rollout")
		s.wantExit(s.pacectl(resume...), 0)
		s.Equal(s.wantRuns(good.name, 2)[1].host.Name, broken.Name)
		s.Now(s.leader().HasProblem(conditions.RolloutStopped.ID, "hold "+broken.Name))

		s.wantExit(s.pacectl(s.suggested(s.wantExit(s.pacectl("rollout"), 0), "hold")...), 0)
		s.wantExit(s.pacectl(resume...), 0)
		s.wantInstalled(good.name, s.hosts[0], s.hosts[2])
	})
}

func TestChosenCanaryWaitsForEarlierStages(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		early, late := s.hosts[0].Name, s.hosts[1].Name
		s.Contains(s.wantExit(s.startPush(v1, "--order="+early, "--canary="+late), 0), "--canary")
		s.Equal(s.runsOf(v1.name)[0].host.Name, early)
		s.omits(s.wantExit(s.startPush(v2, "--order="+early, "--canary="+early), 0), "--canary")
	})
}
