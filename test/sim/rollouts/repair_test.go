package rollouts

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/planner"
)

// The tests of package planner cover the limits that take a day.

// repairTime is enough for check to fail twice, and for a repair to start.
const repairTime = 12 * time.Minute

var noDrift = failsIf(func(h *host) bool { return h.drifted })

func (s *site) drift(hosts ...*host) {
	s.locked(func() {
		for _, h := range hosts {
			h.drifted = true
		}
	})
}

func (h *host) hasDrifted() (drifted bool) {
	h.site.locked(func() { drifted = h.drifted })
	return drifted
}

func (s *site) wantRepaired(h *host) {
	s.Helper()
	s.until(repairTime, func() bool { return !h.hasDrifted() })
	s.wantState(planner.UpToDate, h)
}

func TestDriftIsRepairedWhenReadyAndNotHeld(t *testing.T) {
	run(t, 1, 3, func(s *site) {
		leader, held, busy, fixedByHand := s.hosts[0], s.hosts[1], s.hosts[2], s.hosts[3]
		push := s.pushArguments(change{name: "v1", ready: whenIdle, check: noDrift})
		s.wantExit(s.pacectl(append(push, "--repair")...), 0)
		s.do(api.Hold, held)
		s.setJob("a build is running", busy, fixedByHand)
		s.drift(s.hosts...)

		s.until(repairTime, func() bool { return s.status(leader).Configuration == planner.Unhealthy })
		s.wantRepaired(leader)
		for _, h := range []*host{busy, fixedByHand} {
			s.until(repairTime, func() bool { return s.status(h).Deferral == "a build is running" })
		}
		s.Contains(s.wantExit(s.pacectl("log", leader.Name), 0), "was repaired")

		s.locked(func() { fixedByHand.drifted = false })
		s.wantState(planner.UpToDate, fixedByHand)
		s.setJob("", busy, fixedByHand)
		s.wantRepaired(busy)
		s.wantRuns("v1", 4+2)
		s.Equal(held.hasDrifted(), true)
	})
}

func TestFailedRepairsRevertNothingAndDoNotSpread(t *testing.T) {
	run(t, 1, 4, func(s *site) {
		databaseIsDown := false
		needsDatabase := failsIf(func(h *host) bool { return databaseIsDown && h != s.hosts[0] })
		var crashed *host // Only apply makes it healthy again.
		apply := func(h *host) error {
			if h == crashed {
				crashed = nil
			}
			return needsDatabase(h)
		}
		check := func(h *host) error { return cmp.Or(needsDatabase(h), failsOn(crashed)(h)) }
		s.policy.Repair = true
		s.rollOut(change{name: "web", apply: apply, check: check})

		s.locked(func() { databaseIsDown = true })
		s.until(repairTime, func() bool { return len(s.runsOf("web")) > 5 })
		s.wait(time.Minute)
		repairs := s.wantRuns("web", 5+3)[5:] // A revert would run apply once more.
		s.Equal(waves(repairs), []int{1, 1, 1})
		s.Contains(s.wantState(planner.Failed, repairs[0].host), "nothing was reverted")
		s.Equal(s.leader().Fleet().Rollout.Progress, planner.Done)

		// Those three machines retry, and the fourth is left alone.
		s.wait(3 * time.Minute)
		isLeftAlone := func(h *host) bool {
			return !slices.ContainsFunc(repairs, func(r scriptRun) bool { return r.host == h })
		}
		for _, retry := range s.wantRuns("web", 5+3+3)[5+3:] {
			s.Equal(isLeftAlone(retry.host), false)
		}

		// The fourth must still need its repair, even if it runs its check before the other three.
		learners := s.hosts[1:]
		s.locked(func() {
			databaseIsDown = false
			crashed = learners[slices.IndexFunc(learners, isLeftAlone)]
		})
		s.wantState(planner.UpToDate, s.hosts...)
		s.wantRuns("web", 5+3+3+1) // Once the three pass their checks, the fourth may be repaired.

		// A rollback brings the setting back.
		s.policy.Repair = false
		s.rollOut(v2)
		s.wantExit(s.pacectl("rollback", "--yes", "--soak=0", "--key="+s.key.File), 0)
		s.Equal(s.leader().Fleet().Rollout.History[0].Repair, true)
	})
}

func TestLeaderCannotKeepANewBundleFromReverting(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		h := s.hosts[0]
		broken := false
		current := change{name: "v1", apply: failsIf(func(*host) bool { return broken })}
		s.rollOut(current)
		s.Must(s.leader().Do(api.Pause.With(api.None{})))
		s.push(change{name: "bad", apply: fails})
		rollout := h.View().Rollout()

		failRepair := func(request api.AttemptRequest) (ran []string) {
			var before int
			s.locked(func() { before = len(s.runs) })
			request.Repair = true
			_, err := h.API().RolloutAgent.Apply(s.Context(), request)
			s.Must(err)
			s.wait(4 * applyTime)

			s.locked(func() {
				for _, r := range s.runs[before:] {
					ran = append(ran, r.change)
				}
			})
			return ran
		}

		s.locked(func() { broken = true }) // control
		s.Equal(failRepair(api.AttemptRequest{Bundle: rollout.Push(1).Bundle, AttemptID: "a"}), []string{"v1"})

		s.locked(func() { broken = false })
		s.Equal(failRepair(api.AttemptRequest{Bundle: rollout.Newest().Bundle, AttemptID: "b"}), []string{"bad", "v1"})
	})
}
