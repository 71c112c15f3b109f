package rollouts

import (
	"testing"

	"pace-node/internal/api"
	"pace-node/internal/planner"
)

func TestNeitherHoldNorDeferralHidesAFailure(t *testing.T) {
	runWithApps(t, func(s *site, broken, sound *host) {
		wantFailure := func(want gauges) {
			s.Helper()
			s.Equal(s.status(broken).Configuration, planner.Failed)
			s.wantVerdict(s.leader(), api.Critical, broken.Name)
			s.wantGauges(want)
		}
		s.rollOut(v1)
		s.wantExit(s.startPush(change{name: "bad", apply: failsOn(broken)}, "--canary="+broken.Name), 1)

		s.do(api.Hold, broken)
		s.wantExit(s.pacectl("rollout", "resume", "2"), 0)
		s.wantInstalled("bad", s.hosts[0], sound)
		wantFailure(gauges{failed: 1})
		commands := [][]string{{"machines", "failed"}, {"machines", "held"}, {"show", broken.Name}, {"rollout"}}
		for _, command := range commands {
			s.wantLine(s.wantExit(s.pacectl(command...), 0), "failed", "held")
		}

		// Commands for all machines still skip the held one, and succeed.
		s.wantExit(s.pacectl("apply", "role=app"), 0)
		s.setJob("it is day", broken)
		fix := s.startPush(change{name: "fix", ready: whenIdle}, "--yes")
		s.wantLine(s.wantExit(fix, 0), broken.Name, "failed", "held")

		s.do(api.Release, broken)
		s.until(patience, func() bool { return s.status(broken).Deferral == "it is day" })
		wantFailure(gauges{failed: 1, deferred: 1})

		s.setJob("", broken)
		s.wantInstalled("fix", s.hosts...)
		s.wantVerdict(sound, api.OK, "")
	})
}
