package rollouts

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/planner"
)

// These tests are about the places where the gate meets --now, the helper, and the machine's own disk and power.

const upgradeAnswer = `{"configuration":{"a":"b"},"upgrade":"99.0"}`

// failedHosts returns the hosts that the leader shows as failed.
func (s *site) failedHosts() []*host {
	isFine := func(h *host) bool { return s.status(h).Configuration != planner.Failed }
	return slices.DeleteFunc(slices.Clone(s.hosts), isFine)
}

func TestNowOfAStoppedSecretDoesNotCoverALaterLabel(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		hasPassword := func(h *host) bool { return h.password() != "-" }
		s.rollOut(change{name: "v1", ready: whenIdle, apply: failsIf(hasPassword)})
		s.setJob("daytime", s.hosts...)
		s.wantExit(s.startSecret(first, "--all", "--now"), 1)
		runs := len(s.runsOf("v1"))
		s.Equal(runs > len(s.hosts), true) // control: the canary has skipped ready

		s.label(s.key, 75, "all", "rack=7")
		s.wantRuns("v1", runs)
	})
}

func TestNowDoesNotFollowAMachineToAnotherPush(t *testing.T) {
	runWithEnvironments(t, func(s *environments) {
		s.wantExit(s.startPush(change{name: "careful", ready: whenIdle}, "--only="+production), 0)
		moved := s.staged[0]
		runs := len(s.runsOf("careful"))
		s.setJob("daytime", moved)
		moved.Stop()
		s.until(patience, func() bool { return s.status(moved).Status == api.Offline })
		s.wantExit(s.pacectl("apply", "--now", moved.Name), 75)
		s.label(s.key, 75, moved.Name, production, "--yes")

		moved.Start()
		s.wantState(planner.Deferred, moved)
		s.wantRuns("careful", runs)
		s.wantExit(s.pacectl("apply", "--now", moved.Name), 0) // control
	})
}

func TestReadyIsAskedAgainAfterAPowerCut(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		s.rollOut(v1)
		s.push(change{name: "night", ready: whenIdle})
		canary := s.waitForStart("night", 1)
		canary.cutPower()
		s.setJob("daytime", canary)
		canary.powerOn()

		// It may have parts of the push, so it stays the canary, also after another boot.
		for range 2 {
			s.Contains(s.wantState(planner.Deferred, canary), "daytime")
			s.wait(3 * time.Minute)
			s.wantRuns("night", 1)
			canary.cutPower()
			canary.powerOn()
		}

		s.setJob("", canary)
		s.wantState(planner.UpToDate, s.hosts...)
		s.Equal(s.wantRuns("night", 4)[1].host.Name, canary.Name)
	})
}

func TestMachinesThatWaitedAskTheHelperAgain(t *testing.T) {
	answerWith := func(motd string) string {
		return `{"configuration":{"a":"b"},"pace":{"files":{"motd":{"text":"` + motd + `"}}}}`
	}
	hasBadAnswer := func(h *host) bool {
		text, _ := os.ReadFile(h.variables("PACE_")["PROVISIONED"] + "/files/motd")
		return string(text) == "bad"
	}

	for _, how := range []string{"apply", "resume"} {
		run(t, 1, 3, func(s *site) {
			file := s.useHelper()
			s.rollOut(change{name: "reader", apply: failsIf(hasBadAnswer)})
			s.WriteFile(file, answerWith("bad"))
			s.Contains(s.label(s.key, 1, "all", "rack=7"), "helper")
			canary := s.failedHosts()[0]
			s.wait(10 * time.Second)
			runs := len(s.runsOf("reader"))

			s.WriteFile(file, answerWith("fixed"))
			if how == "apply" {
				s.wantExit(s.pacectl("apply", canary.Name), 0)
			} else {
				s.resume()
			}
			s.wantState(planner.UpToDate, s.hosts...)
			s.Equal(s.wantRuns("reader", runs+len(s.hosts))[runs+len(s.hosts)-1].host.Name, s.leader().Name)
		})
	}
}

func TestStopSuspectsTheHelperOnlyAfterItsAnswerHasChanged(t *testing.T) {
	const otherAnswer = `{"configuration":{"a":"other"}}`
	typo := change{name: "typo", apply: failsIf(func(*host) bool { return true })}
	needsNoRack := change{name: "v1", apply: failsIf(func(h *host) bool {
		return h.variables("PACE_")["LABEL_rack"] != ""
	})}

	// Each case stops a change, and returns what the command has printed.
	cases := map[string]struct {
		suspects bool
		stop     func(s *site, answer string) string
	}{
		"the first push": {false, func(s *site, _ string) string {
			return s.wantExit(s.startPush(typo), 1)
		}},
		"a push after a new answer has worked": {false, func(s *site, answer string) string {
			s.rollOut(v1)
			s.WriteFile(answer, otherAnswer)
			s.label(s.key, 0, "all", "rack=7")
			return s.wantExit(s.startPush(typo), 1)
		}},
		"a label with the same answer": {false, func(s *site, _ string) string {
			s.rollOut(needsNoRack)
			return s.label(s.key, 1, "all", "rack=7")
		}},
		"a label with a new answer": {true, func(s *site, answer string) string {
			s.rollOut(needsNoRack)
			s.WriteFile(answer, otherAnswer)
			return s.label(s.key, 1, "all", "rack=7")
		}},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 1, func(s *site) {
				output := c.stop(s, s.useHelper())
				if strings.Contains(output, "helper") != c.suspects {
					s.Errorf("suspects the helper: want %v, but the output is:\n%s", c.suspects, output)
				}
			})
		})
	}
}

func TestStoppedUpgradeOutlastsAPushAndEndsWithItsRequest(t *testing.T) {
	cannotUpgrade := failsIf(func(h *host) bool { return h.variables("PACE_")["UPGRADE"] != "" })

	run(t, 1, 2, func(s *site) {
		tried := func() (names []string) {
			for _, r := range slices.Concat(s.runsOf("v1"), s.runsOf("v2")) {
				if slices.Contains(r.env, "PACE_UPGRADE=99.0") && !slices.Contains(names, r.host.Name) {
					names = append(names, r.host.Name)
				}
			}
			return names
		}
		file := s.useHelper()
		s.rollOut(change{name: "v1", apply: cannotUpgrade})

		s.WriteFile(file, upgradeAnswer)
		s.wantExit(s.pacectl("apply", "--all", "--no-wait"), 0)
		s.wantProgress(planner.Stopped)
		s.push(change{name: "v2", apply: cannotUpgrade})
		s.wait(5 * time.Minute)
		s.Equal(len(tried()), 1)
		s.Equal(s.leader().Fleet().Rollout.Progress, planner.Stopped)

		s.WriteFile(file, helperAnswer)
		s.wantState(planner.UpToDate, s.hosts...)
		s.wantProgress(planner.Done)
		s.Equal(len(s.leader().View().Rollout().Failures), 0)
		s.Equal(len(tried()), 1)
	})
}

func TestDiskThatReturnsToItsImageIsConfiguredAtEachBoot(t *testing.T) {
	for _, reboots := range []bool{false, true} {
		run(t, 1, 1, func(s *site) {
			frozen := s.hosts[1]
			frozen.Stop()
			image := frozen.Disk()
			frozen.powerOn()
			s.rollOut(change{name: "v1", reboots: reboots})
			boot := func() {
				s.wantState(planner.UpToDate, frozen)
				frozen.Stop()
				frozen.SetDisk(image)
				frozen.powerOn()
			}

			boot()
			s.wantRuns("v1", 3)
			if reboots { // control: an apply that reboots could cause a loop
				boot()
				s.wantState(planner.Blocked, frozen)
				return
			}

			s.always = func() { s.Equal(s.status(frozen).Configuration.NeedsAttention(), false) }
			for runs := 4; runs <= 7; runs++ {
				boot()
				s.until(time.Minute, func() bool { return len(s.runsOf("v1")) == runs })
			}
		})
	}
}

func TestSecretStaysStoppedInStagingAfterItsFilesAreReleased(t *testing.T) {
	runWithPipeline(t, func(s *pipeline) {
		var saw []*host
		picky := change{name: "picky", apply: failsIf(func(h *host) bool {
			if h.password() != "-" && !slices.Contains(saw, h) {
				saw = append(saw, h)
			}
			return h.password() != "-"
		})}
		s.wantExit(s.pushJob(picky, "--only="+staging), 0)
		s.wantExit(s.startSecret(first, "--to="+staging, "--yes"), 1)

		s.startPush(picky, "--yes")
		s.until(patience, func() bool { return s.voter.installed() == picky.name })
		s.wait(time.Minute)
		s.locked(func() { s.Equal(len(saw), 1) })
	})
}

func TestApplyToAllContinuesOnceItsCanaryHasApplied(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		broken := false
		s.rollOut(change{name: "v1", apply: failsIf(func(*host) bool { return broken })})
		s.locked(func() { broken = true })
		s.wantExit(s.pacectl("apply", "--all"), 1)

		s.locked(func() { broken = false })
		s.wantExit(s.pacectl("apply", s.failedHosts()[0].Name), 0)
		s.wantState(planner.UpToDate, s.hosts...)
	})
}

func TestStatusFirstAdvisesReplacingALabelWhoseCanaryWasRescued(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		isBad := func(h *host) bool { return h.variables("PACE_LABEL_")["rack"] == "bad" }
		s.rollOut(change{name: "v1", apply: failsIf(isBad)})
		s.label(s.key, 1, "all", "rack=bad")
		s.label(s.key, 0, s.failedHosts()[0].Name, "rack=1")

		const replace = "pacectl label rack=bad rack=VALUE"
		s.Soon(s.leader().Reports(conditions.RolloutStopped.ID, "Replace"))
		s.Contains(s.wantExit(s.pacectl("status"), 0), "label rack=bad rack=VALUE")
		_, afterReplace, _ := strings.Cut(s.wantExit(s.pacectl("rollout"), 0), "rack=VALUE")
		s.Contains(afterReplace, "resume rack=bad")

		s.Equal(s.leader().Fleet().Rollout.Remedy, replace)
		s.label(s.key, 0, "rack=bad", "rack=2", "--yes")
		s.wantState(planner.UpToDate, s.hosts...)
	})
}
