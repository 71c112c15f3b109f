package rollouts

import (
	"slices"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/fleet"
	"pace-node/internal/rollout/plan"
)

// These tests show that a push with --only stays on its machines until an operator extends it.

const staging = "env=staging"

// runWithStaging runs f on a fleet that has v1: one voter, two learners, and two more learners for staging.
func runWithStaging(t *testing.T, f func(s *site, staged, others []*host)) {
	run(t, 1, 2, func(s *site) {
		others := slices.Clone(s.hosts)
		staged := []*host{s.addWith("env", "staging"), s.addWith("env", "staging")}
		s.rollOut(v1)
		f(s, staged, others)
	})
}

func (s *site) pushOnly(c change, words ...string) {
	s.Helper()
	s.policy.Only = words
	s.push(c)
	s.policy.Only = nil
}

func (s *site) extend(words ...string) error {
	return s.leader().Do(api.Extend.With(api.ExtendRequest{Serial: s.serial, Stage: words}))
}

func (s *site) setEnv(h *host, name string) {
	s.Helper()
	s.Must(s.leader().Do(api.Label.With(api.LabelRequest{Signed: s.signLabels(s.key, h, "env="+name)})))
}

func (s *site) wantInstalled(name string, hosts ...*host) {
	s.Helper()
	s.wantState(plan.UpToDate, hosts...)
	for _, h := range hosts {
		s.Equal(h.installed(), name)
	}
}

func TestStageWaitsUntilItIsExtended(t *testing.T) {
	runWithStaging(t, func(s *site, staged, others []*host) {
		output := s.wantExit(s.pacectl(append(s.pushArguments(v2), "--only="+staging)...), 0)
		s.Contains(output, "2 of 2 up to date. 3 machines keep #1.", "rollout extend --all")
		s.Now(s.leader().Counts("pace_rollout_outside_stage_machines", 3), s.leader().Healthy)
		s.Equal(s.outcomes()[0], api.PushStaged)

		// A new machine, a new label and a new leader all stay with the last finished bundle.
		others = append(others, s.add())
		s.setEnv(others[1], "production")
		s.leader().Restart(s.leader().configure)
		s.wantRuns("v1", 7)
		s.wantInstalled("v1", others...)
		s.wantInstalled("v2", staged...)

		s.wantExit(s.startPush(change{name: "forgot --only"}), config.ExitUsage)
		s.wantExit(s.pacectl("rollout", "extend", others[1].Name), 0)
		s.wantRuns("v2", 3)
		s.wantExit(s.pacectl("rollout", "extend", "--all"), 0)
		s.wantInstalled("v2", s.hosts...)
		s.Equal(s.outcomes()[0], api.PushFinished)
		s.wantExit(s.pacectl("rollout", "extend", "--all"), config.ExitRefused)
	})
}

func TestExtendRefusesAnotherPush(t *testing.T) {
	runWithStaging(t, func(s *site, _, others []*host) {
		output := s.wantExit(s.pacectl(append(s.pushArguments(v2), "--only="+staging)...), 0)
		s.Contains(output, "--push=2")
		tested := s.leader().Fleet().Rollout.Serial
		s.wantExit(s.pacectl(append(s.pushArguments(change{name: "v3"}), "--only="+staging)...), 0)

		s.wantExit(s.pacectl("rollout", "extend", "--all", "--push=2"), config.ExitRefused)
		s.wantExit(s.pacectl("rollout", "extend", "--all", "--push=0"), config.ExitUsage)

		// The other push may also arrive after pacectl has compared the numbers.
		late := api.ExtendRequest{Serial: tested, Stage: fleet.Stage{"all"}}
		s.Refused(s.leader().Do(api.Extend.With(late)), "replaced")
		s.wantInstalled("v1", others...)

		s.wantExit(s.pacectl("rollout", "extend", "--all", "--push=3"), 0)
		s.wantInstalled("v3", s.hosts...)
	})
}

func TestResumeStaysInTheStage(t *testing.T) {
	runWithStaging(t, func(s *site, _, others []*host) {
		s.pushOnly(change{name: "bad", apply: fails}, staging)
		for attempts := 1; attempts <= 2; attempts++ {
			s.wantRuns("bad", attempts)
			s.Refused(s.extend("all"), "stopped")
			s.resume()
		}
		s.wantProgress(plan.Waiting)
		s.wantRuns("bad", 2)
		s.Refused(s.extend("all"), "not succeeded")
		s.wantInstalled("v1", others...)
	})
}

func TestExtensionHasItsOwnCanary(t *testing.T) {
	runWithStaging(t, func(s *site, _, others []*host) {
		s.pushOnly(change{name: "bad", apply: failsOn(others...)}, staging)
		s.wantProgress(plan.Staged)
		s.Must(s.extend("all"))
		s.wantProgress(plan.Stopped)
		s.wantRuns("bad", 3)

		s.policy.Only = fleet.Stage{staging}
		s.Refused(s.upload(s.sign(v2)), "unfinished")
	})
}

func TestStageNeedsAnOnlineMachine(t *testing.T) {
	runWithStaging(t, func(s *site, staged, _ []*host) {
		staged[0].Stop()
		s.wait(time.Minute)
		s.policy.Only = fleet.Stage{staged[0].ID()}
		s.Refused(s.upload(s.sign(v2)), "no online machine")

		s.pushOnly(v2, staged[1].ID()) // control
		s.wantProgress(plan.Staged)
		s.Refused(s.extend(staging), "no online machine")
	})
}

func TestMachinesThatEnterAndLeaveTheStage(t *testing.T) {
	runWithStaging(t, func(s *site, staged, others []*host) {
		s.pushOnly(v2, staging)
		s.wantProgress(plan.Staged)

		s.setEnv(others[1], "staging")
		s.wantInstalled("v2", others[1])
		s.setEnv(staged[0], "production")
		s.Contains(s.wantState(plan.Blocked, staged[0]), "outside the stage")
		s.wantRuns("v2", 3)
		s.wantRuns("v1", 5)

		s.Must(s.extend(staged[0].ID()))
		s.wantInstalled("v2", staged[0])
	})
}

func TestRollbackClosesTheStageAndSparesTheOtherMachines(t *testing.T) {
	runWithStaging(t, func(s *site, _, others []*host) {
		for round := 1; round <= 2; round++ {
			s.serial += 2 // The rollback signs with a serial of its own.
			s.pushOnly(v2, staging)
			s.wantProgress(plan.Staged)
			s.Must(s.leader().Do(api.Pause.With(api.PauseRequest{})))

			s.wantExit(s.pacectl("rollback", "--yes", "--soak=0", "--key="+s.key.File), 0)
			s.wantInstalled("v1", s.hosts...)
			s.Equal(s.leader().Fleet().Rollout.Stage, (*api.Stage)(nil))

			// A new leader asks each machine for its bundle, and must not take the earlier serial for a loss.
			s.leader().Restart(s.leader().configure)
			s.wait(time.Minute)
			s.wantRuns("v1", 5+2*round)
		}

		s.do(api.Reapply, others[1])
		s.wantRuns("v1", 10)
		s.wantInstalled("v1", s.hosts...)
	})
}

func TestFirstPushMayBeStaged(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		s.wantExit(s.pacectl(append(s.pushArguments(v1), "--only="+s.hosts[1].Name)...), 0)
		s.wantState(plan.Unconfigured, s.hosts[0])
		s.wantExit(s.pacectl("apply", "--all"), 0)
		s.wantExit(s.pacectl("rollout", "extend", "--all"), 0)
		s.wantInstalled("v1", s.hosts...)
	})
}

func TestBadSecretStopsAtItsCanaryOutsideTheStage(t *testing.T) {
	runWithSecrets(t, 1, 3, func(s *safe) {
		s.rollOut(change{name: "picky", apply: func(h *host) error {
			s.Must(s.read(h))
			return failsIf(func(*host) bool { return s.seen[h][len(s.seen[h])-1] == first })(h)
		}})
		staged := s.addWith("env", "staging")
		s.wantState(plan.UpToDate, staged)
		s.pushOnly(v2, staging)
		s.wantProgress(plan.Staged)

		s.set(first, "all")
		s.wantRuns("picky", 5+2) // the canary applies, and reverts
		s.Soon(s.leader().Reports("rollout-stopped", "secret"))

		s.set(second, "all")
		s.wantInstalled("picky", s.hosts[:4]...)
		s.wantInstalled("v2", staged)
		s.Soon(s.leader().Clears("rollout-stopped"))
	})
}

func TestNowDoesNotCoverALaterExtension(t *testing.T) {
	runWithStaging(t, func(s *site, _, others []*host) {
		away := others[1]
		s.pushOnly(change{name: "v2", ready: whenIdle}, staging)
		s.wantProgress(plan.Staged)

		away.Stop()
		s.setJob("daytime", away)
		s.wantExit(s.pacectl("apply", "--now", away.Name), 1)
		s.Must(s.extend("all"))
		away.Start()
		s.wantState(plan.Deferred, away)
	})
}

func TestNarrowerPushNamesTheMachinesThatItLeavesBehind(t *testing.T) {
	runWithStaging(t, func(s *site, staged, _ []*host) {
		s.pushOnly(v2, staging)
		s.wantProgress(plan.Staged)

		push := s.pacectl(append(s.pushArguments(change{name: "v3"}), "--only="+staged[0].Name)...)
		s.Contains(s.wantExit(push, 0), staged[1].Name)
		s.wantState(plan.Blocked, staged[1])
	})
}
