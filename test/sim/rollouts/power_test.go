package rollouts

import (
	"syscall"
	"testing"

	"pace-node/internal/rollout/plan"
)

func TestResultSurvivesAPowerCut(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		canary := s.hosts[1]
		survives := func(name string) {
			s.Helper()
			canary.cutPower()
			canary.powerOn()
			s.Equal(canary.installed(), name)
		}

		s.rollOut(v1)
		survives("v1")

		// The power fails instead of the reboot.
		s.push(change{name: "kernel", reboots: true})
		s.until(patience, func() bool { return s.status(canary).Activity == "rebooting" })
		survives("kernel")
		s.wantState(plan.UpToDate, canary)

		s.rollOut(v2)
		s.push(change{name: "bad", check: fails})
		s.wantState(plan.Failed, canary)
		survives("v2")
	})
}

func TestDiskThatLosesWritesFailsTheAttempt(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		s.push(change{name: "late", check: func(h *host) error { h.diskError = syscall.EIO; return nil }})
		s.Contains(s.wantState(plan.Failed, s.hosts[0]), syscall.EIO.Error())
	})
}
