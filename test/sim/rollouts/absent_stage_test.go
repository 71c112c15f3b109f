package rollouts

import (
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/machine/config"
	"pace-node/internal/planner"
)

// While a stage is off, held, empty or unhealthy, commands predict the wait, and their advice ends it.

// tiers is a fleet with two databases and an application. If it has three voters, both databases vote.
type tiers struct {
	*site
	primary, replica, app *host
}

func runWithTiers(t *testing.T, voters int, f func(*tiers)) {
	run(t, voters, 4-voters, func(base *site) {
		s := &tiers{site: base, primary: base.hosts[1], replica: base.hosts[2], app: base.hosts[3]}
		s.label(s.key, 0, s.primary.Name, "role=primary")
		s.label(s.key, 0, s.replica.Name, "role=replica")
		s.label(s.key, 0, s.app.Name, "role=app")
		s.wantExit(s.startSecret(first, "--all"), 0)
		f(s)
	})
}

func TestSecretAsksIfAnAbsentStageWouldSplitItsMachines(t *testing.T) {
	runWithTiers(t, 1, func(s *tiers) {
		set := func(status int, args ...string) string {
			s.Helper()
			args = append([]string{"secret", "set", "--key=" + s.key.File}, args...)
			env := cli.Env{Stdin: strings.NewReader("new value")}
			return s.wantExit(s.startCommand(s.leader(), env, args...), status)
		}
		s.wantExit(s.startPush(v1, "--order=role=primary", "--order=role=replica"), 0)

		s.do(api.Hold, s.replica)
		s.wantLine(set(config.ExitUsage, "password"), s.primary.Name, s.replica.Name, s.app.Name)
		s.do(api.Release, s.replica)
		s.switchOff(s.replica)
		set(config.ExitUsage, "password", "--all")
		s.wantRuns("v1", 4)

		set(0, "not-for-the-replica", "--to=role=primary", "--to=role=app")
		set(0, "nobody-waits", "--to=role=primary", "--to=role=replica")
		s.wantExit(s.pacectl(s.suggested(set(1, "password", "--yes"), "rollout")...), 0)
		s.wantState(planner.UpToDate, s.primary, s.app)
		set(1, "nobody-gets-it", "--to=role=replica", "--to=role=app")
	})
}

func TestOneSkipTakesARollbackPastEachAbsentStage(t *testing.T) {
	runWithTiers(t, 3, func(s *tiers) {
		order := []string{"--order=role=replica", "--order=role=primary", "--order=role=app"}
		s.wantExit(s.startPush(v1, order...), 0)
		s.wantExit(s.startPush(v2, order...), 0)
		s.switchOff(s.replica) // The primary votes too, so it cannot change now.

		progress, _, _ := strings.Cut(s.wantExit(s.startRollback(), 1), "\n\n")
		skip := s.suggested(progress, "rollout") // The advice must come before the command gives up.
		s.Equal(skip[3:], []string{"--skip=role=replica", "--skip=role=primary"})
		s.wantExit(s.pacectl(skip...), 0)
		s.wantInstalled("v1", s.app)

		// One skip must not send the application a password that its database lacks.
		skip = s.suggested(s.wantExit(s.startSecret("new"), 1), "rollout")
		s.Equal(skip[3:], []string{"--skip=role=replica"})
		s.Contains(s.wantExit(s.pacectl(skip...), 0), s.replica.Name)
	})
}

func TestPushWaitsForAnAbsentStageWithoutMachines(t *testing.T) {
	runWithServers(t, func(s *servers) {
		s.pushFolder(s.version("v1", ""), withOrder, 0)
		s.pushFolder(s.version("v2", ""), "order: [db=yes, env=staging]", 4) // This order itself empties a stage.
		question := s.wantExit(s.pacectl("remove", s.stage.Name), config.ExitUsage)
		s.stage.Stop()
		s.wantExit(s.pacectl("remove", s.stage.Name, "--yes"), 0)

		s.pushFolder(s.version("v2", ""), "order: [env=stagign, db=yes]", 4)
		output := s.pushFolder(s.version("hotfix", ""), withOrder, 1, "--only="+production)
		s.wantLine(question, staging, "--skip")
		s.wantExit(s.pacectl(s.suggested(output, "rollout")...), 0)
		s.wantInstalled("hotfix", s.db, s.web1, s.web2)

		s.pushFolder(s.version("v3", ""), withOrder, 1)
		s.wantRuns("v3", 0)
		s.wantInstalled("v3", s.addWith("env", "staging"), s.db, s.web1, s.web2)
	})
}

func TestRestartOfAnUnhealthyStageReleasesNoPush(t *testing.T) {
	for name, restart := range map[string]func(*site){
		"secret": func(s *site) { s.wantExit(s.startSecret(first, "--all"), 0) },
		"label":  func(s *site) { s.label(s.key, 0, s.hosts[0].Name, s.hosts[1].Name, "rack=7") },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 1, func(s *site) {
				prod, stage := s.hosts[0], s.hosts[1]
				s.rollOut(v1)
				leaks := failsIf(func(h *host) bool { return time.Since(h.since) > 8*time.Minute })
				s.do(api.Hold, prod)
				s.wantExit(s.startPush(change{name: "leaky", check: leaks}, "--order="+stage.Name), 0)
				s.wait(8 * time.Minute)
				s.wantState(planner.Unhealthy, stage)
				s.do(api.Release, prod)

				restart(s)
				s.wait(time.Minute)
				s.Equal(prod.installed(), "v1")

				s.wantExit(s.pacectl(s.suggested(s.wantExit(s.pacectl("rollout"), 0), "apply")...), 0)
				s.wantInstalled("leaky", prod)
			})
		})
	}
}

func TestRepeatedRollbackKeepsItsSkip(t *testing.T) {
	runWithTiers(t, 1, func(s *tiers) {
		for _, version := range []change{v1, v2, subtle} {
			s.wantExit(s.startPush(version, "--order=role=replica"), 0)
		}
		s.switchOff(s.replica)
		skip := s.suggested(s.wantExit(s.startRollback("2"), 1), "rollout")
		s.do(api.Hold, s.app) // So the rollback is unfinished when it is repeated.
		s.wantExit(s.pacectl(skip...), 0)

		s.wantExit(s.startRollback("2"), 0)
		s.do(api.Release, s.app)
		s.wantInstalled("v2", s.primary, s.app)

		s.wantExit(s.startRollback("1"), 1) // Other files need their own skip.
		s.wantRuns("v1", 4)
	})
}
