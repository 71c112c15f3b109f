package rollouts

import (
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/planner"
)

func TestUnhealthyCanaryStopsTheNight(t *testing.T) {
	runWithApps(t, func(s *site, canary, other *host) {
		voter := s.hosts[0]
		s.rollOut(v1)
		s.setJob("it is day", voter, other)
		nightly := change{name: "nightly", ready: whenIdle, check: noDrift}
		s.wantExit(s.startPush(nightly), 75)
		s.drift(canary)
		s.until(repairTime, func() bool { return s.status(canary).Configuration == planner.Unhealthy })

		s.setJob("", voter, other)
		s.wait(3 * time.Minute)
		s.wantRuns(nightly.name, 1)
		s.Contains(s.wantProgress(planner.Stopped), canary.Name)
		s.wantVerdict(other, api.Critical, canary.Name)

		// A pipeline that pushes the same files again fails, and its advice ends the stop.
		s.obey(s.wantExit(s.startPush(nightly, "--yes"), 1), "rollout")
		s.wantInstalled(nightly.name, voter, other)
	})
}

func TestUnhealthyCanaryStopsTheNightAfterAFailedRevert(t *testing.T) {
	runWithApps(t, func(s *site, canary, other *host) {
		voter := s.hosts[0]
		s.rollOut(v1)
		s.setJob("it is day", voter, other)
		isBroken := false
		breaks := failsIf(func(h *host) bool { return isBroken && h == canary })
		s.wantExit(s.startPush(change{name: "nightly", ready: whenIdle, apply: breaks, check: breaks}), 75)
		s.locked(func() { isBroken = true })
		s.until(repairTime, func() bool { return s.status(canary).Configuration == planner.Unhealthy })

		for range 2 {
			s.Contains(s.wantExit(s.pacectl("apply", canary.Name), 1), "reverting failed")
		}
		s.setJob("", voter, other)
		s.wait(repairTime)
		s.Equal(voter.installed(), v1.name)
		s.Equal(other.installed(), v1.name)
	})
}
