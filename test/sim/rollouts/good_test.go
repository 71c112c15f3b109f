package rollouts

import (
	"fmt"
	"net/netip"
	"runtime"
	"sync"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/planner"
	"pace-node/internal/rollout/upload"
	"pace-node/internal/store"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

// These tests show that a good change arrives by itself.

func TestNewPushWaitsForAVanishedCanaryUntilTheAdvisedHold(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		s.push(v1)
		s.Cut(sim.Around(s.waitForStart("v1", 1).Machine))

		advice := s.wantExit(s.startPush(v2), 1)
		s.wantRuns("v2", 0)

		s.wantExit(s.pacectl(s.suggested(advice, "hold")...), 0)
		s.until(time.Second, func() bool { return len(s.runsOf("v2")) > 0 })
		s.wantProgress(planner.Done)
		s.Heal()
		s.do(api.Release, s.runsOf("v1")[0].host)
		s.wantState(planner.UpToDate, s.hosts...)
	})
}

func TestFrozenCanaryIsOfflineAndMayReturn(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		s.push(v1)
		canary := s.waitForStart("v1", 1)
		s.TCP.Freeze(canary.Addr, true)
		s.Soon(func() bool { return s.status(canary).Status == api.Offline })
		s.wantState(planner.Missing, canary)
		s.wantProgress(planner.Stopped)

		s.TCP.Freeze(canary.Addr, false)
		s.wantState(planner.UpToDate, s.hosts...)
		s.wantRuns("v1", 3)
	})
}

func TestCanaryThatLostItsNetworkRevertsAndWaits(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		s.rollOut(v1)
		s.push(v2)
		canary := s.waitForStart("v2", 1)
		s.Cut(sim.Everywhere)
		s.wantRuns("v1", 3)

		s.Heal()
		s.wantState(planner.Failed, canary)
		s.wait(3 * time.Minute)
		s.wantRuns("v2", 1)

		s.resume()
		s.wantState(planner.UpToDate, s.hosts...)
	})
}

func TestVanishedAndHangingLearnersFreeTheirSlots(t *testing.T) {
	run(t, 1, 4, func(s *site) {
		hanging := s.hosts[3]
		hanging.slowDown(time.Hour)
		s.push(v1)
		vanished := s.waitForStart("v1", 2)
		vanished.Crash()

		s.wantProgress(planner.Done)
		s.wantState(planner.Missing, vanished)
		s.wantState(planner.Blocked, hanging)
		s.wantState(planner.UpToDate, s.hosts[0], s.hosts[4])
	})
}

func TestHoldingAHangingCanaryChoosesAnother(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		s.hosts[1].slowDown(time.Hour)
		s.push(v1)
		s.wait(5 * time.Minute)
		s.wantRuns("v1", 1)

		s.do(api.Hold, s.hosts[1])
		s.wantProgress(planner.Done)
	})
}

func TestCanaryWithAFullDiskIsReplaced(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		full := s.hosts[1]
		free := full.fillDisk()
		s.push(v1)
		s.wantProgress(planner.Done)
		s.Contains(s.wantState(planner.Blocked, full), "cannot download")
		s.Equal(s.runsOf("v1")[0].host.Name, s.hosts[2].Name)

		free()
		s.wantState(planner.UpToDate, full)
	})
}

func TestCanaryThatCannotUnpackIsReplaced(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		s.WriteFile(s.hosts[1].Path("bundle"), "")
		s.push(v1)
		s.wantProgress(planner.Done)
		s.Contains(s.wantState(planner.Blocked, s.hosts[1]), "did not start")
		s.wantRuns("v1", 2)
	})
}

func TestLatecomersRetry(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		mirrorDown := false
		s.rollOut(change{name: "apt", apply: failsIf(func(*host) bool { return mirrorDown })})

		s.locked(func() { mirrorDown = true })
		s.wantState(planner.Failed, s.add(), s.add())
		s.wantProgress(planner.Done)
		s.wantState(planner.Failed, s.add())
		s.wantProgress(planner.Stopped)

		s.locked(func() { mirrorDown = false })
		s.add()
		s.wantRuns("apt", 4)
		s.wantState(planner.UpToDate, s.hosts...)
	})
}

func TestLatecomerThatRebootedIsNotRetried(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		first := s.hosts[0]
		s.rollOut(change{name: "kernel", reboots: true, check: failsIf(func(h *host) bool { return h != first })})
		s.wantState(planner.Failed, s.add())
		s.wait(5 * time.Minute)
		s.wantRuns("kernel", 2)
	})
}

func TestOnlyWhatWorkedBeforeIsRequired(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		s.TCP.Firewall(func(netip.Addr, netip.AddrPort) bool { return true })
		s.rollOut(v1)
	})
}

func TestLeaderWithAFullDiskIsNamed(t *testing.T) {
	run(t, 2, 0, func(s *site) {
		s.hosts[1].BreakDisk(sim.DiskFull)
		s.Soon(s.hosts[1].Reports("state-dir-nearly-full"))
		free := s.leader().fillDisk()
		s.Refused(s.upload(s.sign(v1)), "m00", "disk")
		for _, h := range s.hosts {
			s.Contains(fmt.Sprint(sim.Ask(h.Machine, api.GetOverview, api.None{}).Conditions), "m00 cannot", "disk")
		}

		free()
		s.rollOut(v1)
	})
}

func TestOneOfTwoSimultaneousPushesWins(t *testing.T) {
	run(t, 3, 0, func(s *site) {
		second := s.sign(change{name: "second", padding: store.PartSize})
		first := s.sign(change{name: "first", padding: store.PartSize})
		sendFirst := sync.OnceFunc(func() { s.Must(s.upload(first)) })
		s.Refused(upload.Bundle(s.Context(), s.leader().API().AsAdmin, second, s.policy, func(int64) { sendFirst() }))
		s.Refused(s.upload(second))
		s.wantRuns("first", 3)
		s.wantRuns("second", 0)

		// An upload that was given up keeps nobody out.
		s.Equal(len(s.offer(s.sign(large)).Pieces) > 0, true)
		s.rollOut(v1)
	})
}

func TestPushWithAKeyThatNobodyTrustsIsRefused(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		s.rollOut(v1)
		s.key = bundletest.NewKey(t)
		s.Refused(s.upload(s.sign(v2)), s.key.Public.Fingerprint())
		s.wantState(planner.UpToDate, s.hosts...)

		s.trust(s.hosts[1]) // control
		s.push(v2)
		s.wantProgress(planner.Done)
		s.wantState(planner.Blocked, s.hosts[0])
	})
}

func TestOfflineMachineIsNotBlamedForAnEarlierKey(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		laptop := s.hosts[1]
		usual := s.key
		s.key = bundletest.NewKey(t)
		s.trust(s.hosts[0])
		s.push(v1)
		s.wantState(planner.Blocked, laptop)

		laptop.Stop()
		s.key = usual
		s.push(v2)
		s.wantProgress(planner.Done)
		s.wantState(planner.Outdated, laptop)
	})
}

func TestSystemWithoutAScriptIsSkipped(t *testing.T) {
	run(t, 1, 3, func(s *site) {
		platform, script := "windows/amd64", "apply.ps1"
		if runtime.GOOS == "windows" {
			platform, script = "linux/amd64", "apply"
		}
		for _, h := range s.hosts[1:] {
			s.setPlatform(h, platform)
		}
		files := s.files(v1)
		delete(files, script)

		s.Must(s.upload(s.signAs(s.key, s.leader().FleetID(), files)))
		s.wantProgress(planner.Done)
		s.wantState(planner.Skipped, s.hosts[1:]...)
		s.wantRuns("v1", 1)
		s.Now(s.leader().Healthy)
	})
}

func TestGoodPushesLogNoWarning(t *testing.T) {
	for _, learners := range []int{0, 2} {
		run(t, 3, learners, func(s *site) {
			s.Delay(sim.Everywhere, 10*time.Millisecond)
			s.wait(time.Minute) // A new leader suspects nobody at first.
			earlier := len(s.Log.Lines("level=WARN"))

			s.rollOut(v1)
			s.rollOut(v2)
			s.Equal(s.Log.Lines("level=WARN")[earlier:], []string{})
		})
	}
}
