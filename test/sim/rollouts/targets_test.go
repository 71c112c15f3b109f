package rollouts

import (
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/executor/trust"
	"pace-node/internal/machine/config"
	"pace-node/internal/planner"
	"pace-node/test/bundletest"
)

// These tests show that each machine has its own target, and that each change has its own result.

const (
	staging    = "env=staging"
	production = "env=prod"
)

// environments is a fleet with two learners each for staging and production. Its voter is in neither.
type environments struct {
	*site
	voter        *host
	staged, prod []*host
}

// runWithEnvironments runs f once all machines have v1, which is push #1.
func runWithEnvironments(t *testing.T, f func(*environments)) { runWithVoters(t, 1, f) }

func runWithVoters(t *testing.T, voters int, f func(*environments)) {
	run(t, voters, 0, func(base *site) {
		s := &environments{site: base, voter: base.leader()}
		s.staged = []*host{s.addWith("env", "staging"), s.addWith("env", "staging")}
		s.prod = []*host{s.addWith("env", "prod"), s.addWith("env", "prod")}
		s.rollOut(v1)
		f(s)
	})
}

func (s *site) startRollback(args ...string) *command {
	return s.pacectl(append([]string{"rollback", "--yes", "--soak=0", "--key=" + s.key.File}, args...)...)
}

func (s *site) startSecret(value string, flags ...string) *command {
	args := append([]string{"secret", "set", "password", "--yes", "--key=" + s.key.File}, flags...)
	return s.startCommand(s.leader(), cli.Env{Stdin: strings.NewReader(value)}, args...)
}

func (s *site) wantInstalled(name string, hosts ...*host) {
	s.Helper()
	s.wantState(planner.UpToDate, hosts...)
	for _, h := range hosts {
		s.Equal(h.installed(), name)
	}
}

func TestTwoEnvironmentsKeepTheirOwnPushes(t *testing.T) {
	runWithEnvironments(t, func(s *environments) {
		s.wantExit(s.startPush(v2, "--only="+staging), 0)
		s.wantExit(s.startPush(change{name: "hotfix"}, "--only="+production), 0)
		s.wantExit(s.startPush(change{name: "v3"}, "--only="+staging), 0)
		s.Equal(s.outcomes(), []api.PushOutcome{api.PushFinished, api.PushFinished, api.PushReplaced, api.PushFinished})

		// A new leader must not take a machine's earlier serial for a loss. New machines get their environment's push.
		s.voter.Restart(s.voter.configure)
		s.Soon(s.voter.Leads)
		s.wantInstalled("hotfix", append(s.prod, s.addWith("env", "prod"))...)
		s.wantInstalled("v3", s.staged...)
		s.wantInstalled("v1", s.voter, s.add())
		s.wantRuns("v1", 5+1)
		s.wantRuns("hotfix", 2+1)
		s.Now(s.voter.Healthy)

		// Without --only, the push would replace the hotfix.
		s.Contains(s.wantExit(s.startPush(change{name: "v3"}), config.ExitUsage), "hotfix")
		s.wantExit(s.startPush(change{name: "v3"}, "--yes"), 0)
		s.wantInstalled("v3", s.hosts...)
	})
}

func TestSameFilesRunNoScripts(t *testing.T) {
	runWithEnvironments(t, func(s *environments) {
		tested := change{name: "tested", ready: whenIdle}
		s.wantExit(s.startPush(tested, "--only="+staging), 0)
		s.setJob("daytime", s.staged...)
		s.wantExit(s.startPush(tested), 0)
		s.wantRuns("tested", 5)
		s.Equal(s.status(s.staged[0]).Push, 3)

		s.Contains(s.wantExit(s.startPush(tested), 0), "apply all")
		s.voter.Restart(s.voter.configure)
		s.wait(time.Minute)
		s.wantRuns("tested", 5)

		s.wantExit(s.pacectl("apply", production), 0) // control
		s.wantRuns("tested", 5+2)
	})
}

func TestProductionGetsItsOwnCanary(t *testing.T) {
	runWithEnvironments(t, func(s *environments) {
		bad := change{name: "bad", apply: failsOn(s.prod...)}
		s.wantExit(s.startPush(bad, "--only="+staging), 0)
		s.wantExit(s.startPush(bad), 1)

		// A canary does not retry by itself, and the same files need a confirmation now.
		s.wait(3 * time.Minute)
		s.wantExit(s.startPush(bad), config.ExitUsage)
		s.wantRuns("bad", 2+1)
		s.Equal(s.voter.installed(), "v1")
	})
}

func TestResumeStaysInTheSelection(t *testing.T) {
	runWithEnvironments(t, func(s *environments) {
		s.wantExit(s.startPush(change{name: "bad", apply: fails}, "--only="+staging), 1)
		s.wantRuns("bad", 1)

		// Only the canary tries again.
		s.wantExit(s.pacectl("rollout", "resume", "2"), 0)
		s.wantRuns("bad", 2)
		s.wantProgress(planner.Stopped)
		s.wantInstalled("v1", append(s.prod, s.voter)...)
	})
}

func TestRelabelingMovesAMachineToAnOlderPush_Race(t *testing.T) {
	runWithEnvironments(t, func(s *environments) {
		moved := s.staged[0]
		s.wantExit(s.startPush(change{name: "hotfix"}, "--only="+production), 0)
		s.wantExit(s.startPush(v2, "--only="+staging), 0)

		for _, step := range [][2]string{{production, "hotfix"}, {"env-", "v1"}, {staging, "v2"}} {
			s.Contains(s.wantExit(s.pacectl("label", moved.Name, step[0], "--key="+s.key.File), config.ExitUsage), "#")
			s.label(s.key, 0, moved.Name, step[0])
			s.wantInstalled(step[1], moved)
		}
	})
}

func TestLabelThatRootRefusesMovesNoMachineUntilItIsSignedAgain(t *testing.T) {
	runWithEnvironments(t, func(s *environments) {
		moved, bob := s.prod[0], bundletest.NewKey(t)
		s.Must(trust.Locate(s.voter.Dir).Trust(s.Context(), bob.Public))
		s.wantExit(s.startPush(v2, "--only="+staging), 0)
		s.Contains(s.label(bob, 1, moved.Name, staging), bob.Public.Fingerprint())
		s.wait(2 * time.Minute)
		s.Equal(moved.installed(), "v1")

		s.label(s.key, 0, moved.Name, staging)
		s.wantInstalled("v2", moved)
	})
}

func TestRollbackStaysOnThePushesMachinesAndHasACanary(t *testing.T) {
	runWithEnvironments(t, func(s *environments) {
		broken := false
		s.wantExit(s.startPush(change{name: "old", apply: failsIf(func(*host) bool { return broken })},
			"--only="+staging), 0)
		s.wantExit(s.startPush(v2, "--only="+staging), 0)

		s.locked(func() { broken = true })
		s.wantExit(s.startRollback("2"), 1)
		s.wantRuns("old", 2+1)

		// It also ends a pause.
		s.locked(func() { broken = false })
		s.Must(s.leader().Do(api.Pause.With(api.None{})))
		s.wantExit(s.startRollback("2"), 0)
		s.wantInstalled("old", s.staged...)
		s.wantRuns("v1", 5)
	})
}

func TestPlainRollbackUndoesTheNewestPush(t *testing.T) {
	runWithEnvironments(t, func(s *environments) {
		s.wantExit(s.startPush(v2), 0)
		s.wantExit(s.startRollback(), 0)
		s.wantInstalled("v1", s.hosts...)
		s.wantRuns("v1", 5+5)

		s.wantExit(s.startPush(v2, "--only="+staging), 2) // It repeats what was rolled back.
		s.wantExit(s.startPush(v2, "--only="+staging, "--yes"), 0)
		s.wantExit(s.startRollback("1", "--only="+staging), 0)
		s.wantRuns("v1", 5+5+2)
	})
}

func TestFirstPushMayBeForSomeMachines(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		s.Refused(s.upload(s.sign(v1, staging)), "no machine")
		s.wait(time.Second)
		s.wantExit(s.startPush(v1, "--only="+s.hosts[1].Name), 0)
		s.Equal(s.wantState(planner.Skipped, s.hosts[0]), planner.NoPushCause)
		s.Now(s.leader().Counts("pace_rollout_unselected_machines", 1))

		s.wantExit(s.pacectl("apply", "--all"), 0)
		s.wantExit(s.startPush(v1), 0)
		s.wantInstalled("v1", s.hosts...)
		s.wantRuns("v1", 3)
	})
}

func TestStoppedSecretIsLeftOutWhileAHotfixGoesOn(t *testing.T) {
	run(t, 1, 3, func(s *site) {
		picky := failsIf(func(h *host) bool { return h.password() == second })
		s.rollOut(change{name: "picky", apply: picky})
		s.wantExit(s.startSecret(first, "--all"), 0)
		s.wantExit(s.startSecret(second, "--all"), 1)
		s.wantRuns("picky", 4+4+2) // The canary applies, and reverts.

		got := map[*host]string{}
		s.wantExit(s.startPush(change{name: "hotfix", apply: func(h *host) error {
			got[h] = h.password()
			return picky(h)
		}}), 0)
		for _, h := range s.hosts {
			s.Equal(h.installed(), "hotfix")
			s.locked(func() { s.Equal(got[h], first) })
		}
		s.Soon(s.leader().Reports("rollout-stopped", "secret:password"))

		// A new machine has no earlier value, so it waits.
		late := s.add()
		s.wait(time.Minute)
		s.Equal(late.installed(), "")

		s.wantExit(s.startSecret("third", "--all"), 0)
		s.wantInstalled("hotfix", s.hosts...)
		s.Soon(s.leader().Clears("rollout-stopped"))
	})
}

func TestEachCommandExitsForItsOwnChange(t *testing.T) {
	others := map[string]func(*environments){
		"stopped": func(s *environments) {
			s.wantExit(s.startPush(change{name: "bad", apply: fails}, "--only="+staging), 1)
		},
		"rolling": func(s *environments) {
			s.staged[0].slowDown(24 * time.Hour)
			s.push(v2, staging)
			s.waitForStart("v2", 1)
		},
	}

	for name, begin := range others {
		t.Run("while another is "+name, func(t *testing.T) {
			runWithEnvironments(t, func(s *environments) {
				begin(s)
				broken := false
				apply := failsIf(func(*host) bool { return broken })
				runAll := func(value string, status int) {
					s.Helper()
					next := change{name: value, ready: whenIdle, apply: apply}
					s.wantExit(s.startPush(next, "--only="+production), status)
					s.wantExit(s.pacectl("apply", production), status)
					s.wantExit(s.startSecret(value, "--to="+production), status)
					s.label(s.key, status, production, "room="+value)
				}

				runAll("good", 0)
				s.setJob("daytime", s.prod...)
				runAll("later", 75)

				s.setJob("", s.prod...)
				s.wantInstalled("later", s.prod...)
				s.locked(func() { broken = true })
				runAll("broken", 1)
				s.Equal(s.staged[1].installed(), "v1")
			})
		})
	}
}

func TestNowDoesNotCoverALaterPush(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		away := s.hosts[1]
		s.rollOut(v1)
		away.Stop()
		s.setJob("daytime", away)
		s.wantExit(s.pacectl("apply", "--now", away.Name), 75)

		s.push(change{name: "v2", ready: whenIdle}, away.ID())
		away.Start()
		s.wantState(planner.Deferred, away)
	})
}

func TestRemovalWaitsForAMachineThatIsLeavingTheSecret_Race(t *testing.T) {
	runWithEnvironments(t, func(s *environments) {
		leaving := s.staged[0]
		s.wantExit(s.startSecret(first, "--to="+staging), 0)
		s.do(api.Hold, leaving)
		s.label(s.key, config.ExitDeferred, leaving.Name, production)

		// The executor still has the value, although the secret no longer selects the machine.
		s.Contains(s.wantExit(s.pacectl("secret", "remove", "password", "--yes"), 75), "1 of 2 machines", leaving.Name)
	})
}
