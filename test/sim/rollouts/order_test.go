package rollouts

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/planner"
	"pace-node/test/sim"
)

// servers is a fleet whose web servers work only if their database has the same password.
// The voter db is production's database. stage is all of staging.
type servers struct {
	*site
	db, stage, web1, web2 *host

	passwords map[string]string // of the database of each env; site.mu guards it
}

const withOrder = "order: [env=staging, db=yes]\n"

func runWithServers(t *testing.T, f func(*servers)) {
	run(t, 1, 3, func(base *site) {
		s := &servers{site: base, passwords: map[string]string{}}
		s.db, s.web1, s.web2, s.stage = s.hosts[0], s.hosts[1], s.hosts[2], s.hosts[3]
		s.label(s.key, 0, s.db.Name, "env=prod", "db=yes")
		s.label(s.key, 0, s.web1.Name, s.web2.Name, "env=prod", "web=yes")
		s.label(s.key, 0, s.stage.Name, "env=staging", "web=yes", "db=yes")
		s.setPassword("first", 0)
		f(s)
	})
}

func (s *servers) setPassword(value string, status int) string {
	s.Helper()
	args := []string{"secret", "set", "password", "--to=all", "--yes", "--key=" + s.key.File}
	return s.wantExit(s.startCommand(s.leader(), cli.Env{Stdin: strings.NewReader(value)}, args...), status)
}

// version returns a change that sets up databases and web servers. It fails on the machines with the label brokenOn.
func (s *servers) version(name, brokenOn string) change {
	return change{name: name, apply: func(h *host) error {
		labels := h.variables("PACE_LABEL_")
		if labels["db"] == "yes" {
			s.passwords[labels["env"]] = h.password()
		}
		cannotLogIn := labels["web"] == "yes" && s.passwords[labels["env"]] != h.password()
		if cannotLogIn || slices.Contains(h.inputs(), brokenOn) {
			return errScript
		}
		return nil
	}}
}

// pushFolder pushes a change with a pace.yaml, and returns the output.
func (s *servers) pushFolder(c change, options string, status int, flags ...string) string {
	s.Helper()
	args := s.pushArguments(c)
	s.Must(os.WriteFile(filepath.Join(args[1], "pace.yaml"), []byte(options), 0o600))
	return s.wantExit(s.pacectl(slices.Concat(args, flags, []string{"--yes"})...), status)
}

// wantStarts checks on which hosts apply has started since the last call.
func (s *servers) wantStarts(hosts ...*host) {
	s.Helper()
	var got, want []string
	s.locked(func() {
		for _, r := range s.runs {
			got = append(got, r.host.Name)
		}
		s.runs = nil
	})
	for _, h := range hosts {
		want = append(want, h.Name)
	}
	s.Equal(strings.Join(got, " "), strings.Join(want, " "))
}

func TestStagingAndTheDatabaseGoFirst(t *testing.T) {
	runWithServers(t, func(s *servers) {
		inOrder := []*host{s.stage, s.db, s.web1, s.web2}
		output := s.pushFolder(s.version("v1", ""), withOrder, 0)
		s.wantStarts(inOrder...)
		s.wantLine(output, "stage 1", "env=staging", "db=yes", s.stage.Name)
		s.wantLine(output, "stage 3")

		s.setPassword("second", 0)
		s.wantStarts(inOrder...)
		s.wantExit(s.pacectl("apply", "--all"), 0)
		s.wantStarts(inOrder...)

		// A bad file for databases stays in staging, and counts as one problem.
		s.pushFolder(s.version("typo", "db=yes"), withOrder, 1)
		s.wait(15 * time.Minute)
		s.locked(func() { s.runs = slices.DeleteFunc(s.runs, func(r scriptRun) bool { return r.change != "typo" }) })
		s.wantStarts(s.stage)
		problems := sim.Ask(s.db.Machine, api.GetOverview, api.None{}).Verdict.Problems
		s.Equal(len(problems), 1)
		s.Contains(problems[0].Detail, errScript.Error())
	})
}

func TestRollbackTakesTheOrderOfItsPush(t *testing.T) {
	runWithServers(t, func(s *servers) {
		rollBack := func(args ...string) {
			s.wantExit(s.pacectl(append([]string{"rollback", "--yes", "--key=" + s.key.File}, args...)...), 0)
		}
		s.pushFolder(s.version("v1", ""), withOrder, 0)
		s.wantStarts(s.stage, s.db, s.web1, s.web2)

		s.pushFolder(s.version("v2", ""), withOrder, 0, "--order="+s.web2.Name)
		s.wantStarts(s.web2, s.stage, s.web1, s.db)
		rollBack("1")
		s.wantStarts(s.stage, s.db, s.web1, s.web2)
		rollBack("2", "--order=all")
		s.wantStarts(s.web1, s.stage, s.web2, s.db)
	})
}

func TestProductionWaitsForAStagingThatIsOff(t *testing.T) {
	runWithServers(t, func(s *servers) {
		s.pushFolder(s.version("v1", ""), withOrder, 0)
		s.wantStarts(s.stage, s.db, s.web1, s.web2)

		s.switchOff(s.stage)
		output := s.pushFolder(s.version("v2", ""), withOrder, 1)
		s.wantStarts()
		for _, text := range []string{output, s.wantExit(s.pacectl("rollout"), 0)} {
			s.wantLine(text, "stage 1", s.stage.Name, "db=yes env=staging web=yes")
			s.Contains(text, "rollout resume 2 --skip=env=staging")
		}

		skip := api.ResumeRequest{Change: "2", Skip: []string{staging}}
		_, err := api.Resume.Call(s.Context(), s.db.limitedLogin, skip)
		s.Refused(err)
		for arguments, status := range map[string]int{
			"1 --skip=env=staging": 4, "2 --skip=env=prod": 4,
			"--skip=env=staging": 2, "2 --skip=": 2, "2 --skip=env=staging --skip=db=no": 4,
		} {
			s.wantExit(s.pacectl(strings.Fields("rollout resume "+arguments)...), status)
		}
		s.wait(time.Minute)
		s.wantStarts()

		s.wantExit(s.pacectl(s.suggested(output, "rollout")...), 0)
		s.wantState(planner.UpToDate, s.db, s.web1, s.web2)
		s.wantStarts(s.db, s.web1, s.web2)
		s.wantLine(s.wantExit(s.pacectl("log"), 0), "#2", "env=staging", s.db.Name)

		// A rollback waits too, and its advice keeps the order for the next password.
		s.wantExit(s.pacectl(s.suggested(s.pushFolder(s.version("v3", ""), withOrder, 1), "rollout")...), 0)
		s.wantState(planner.UpToDate, s.db, s.web1, s.web2)
		s.wantStarts(s.db, s.web1, s.web2)
		output = s.wantExit(s.startRollback("2"), 1)
		s.wantExit(s.pacectl(s.suggested(output, "rollout")...), 0)
		s.wantState(planner.UpToDate, s.db, s.web1, s.web2)
		s.wantStarts(s.db, s.web1, s.web2)
		s.setPassword("second", 1)
		s.wantStarts()
	})
}

func TestCommandsAskBeforeTheyTakeAStageAway(t *testing.T) {
	runWithServers(t, func(s *servers) {
		const notConfirmed, group = 2, `db=yes env=staging web=yes"`
		label := func(status int, args ...string) string {
			return s.wantExit(s.pacectl(append([]string{"label", "--key=" + s.key.File}, args...)...), status)
		}
		s.pushFolder(s.version("v1", ""), withOrder, 0)

		s.wantExit(s.startPush(s.version("v2", "")), notConfirmed)
		s.wantExit(s.startPush(s.version("v2", ""), "--order=db=yes"), notConfirmed)
		s.wantExit(s.startPush(s.version("v2", ""), "--only=env=staging"), 0) // Staging waits for nobody.

		label(notConfirmed, s.stage.Name, "db-")
		label(0, s.stage.Name, "cache=yes")
		label(0, s.web1.Name, "web-")
		s.Contains(s.wantExit(s.pacectl("remove", s.stage.Name), notConfirmed), group)

		// The new machine is the last of its group in staging when it takes a web server's place.
		s.web2.Stop()
		s.wait(3 * time.Minute)
		fresh := s.add(sim.Named("fresh"))
		s.label(s.key, 0, "fresh", "env=staging", "role=mail")
		s.Contains(s.replace(0, s.web2.ID(), fresh.ID()), `env=staging role=mail"`)
	})
}

func TestPushForStagingDoesNotReleaseAnUnfinishedPush(t *testing.T) {
	runWithServers(t, func(s *servers) {
		s.pushFolder(s.version("v1", ""), withOrder, 0)
		s.wantStarts(s.stage, s.db, s.web1, s.web2)
		s.wantExit(s.pacectl("rollout", "pause"), 0)
		s.pushFolder(s.version("v2", ""), withOrder, 1)

		s.pushFolder(s.version("v3", ""), withOrder, 1, "--only=env=staging")
		s.wantExit(s.pacectl("rollout", "resume"), 0)
		s.wait(15 * time.Minute)
		s.wantStarts(s.stage)
	})
}

func TestReplacedMachineKeepsTheStageThatNamesIt(t *testing.T) {
	runWithServers(t, func(s *servers) {
		s.pushFolder(s.version("v1", ""), "order: ["+s.stage.Name+", db=yes]\n", 0)
		s.stage.Stop()
		s.wait(3 * time.Minute)
		reinstalled := s.add(sim.Named("fresh"))

		output := s.replace(0, s.stage.ID(), reinstalled.ID())
		s.wantExit(s.startRollback(s.suggested(output, "rollback")[1:]...), 0)
		s.label(s.key, 0, "fresh", "db-", "web-") // Only its name can put it first now.

		s.locked(func() { s.runs = nil })
		s.wantExit(s.pacectl("apply", "--all"), 0)
		s.wantStarts(reinstalled, s.db, s.web1, s.web2)
	})
}

func TestFirstPushWithoutAnOrderIsOneStop(t *testing.T) {
	runWithServers(t, func(s *servers) {
		s.pushFolder(s.version("v1", ""), "", 1)
		s.Equal(len(s.leader().Fleet().Rollout.Changes), 1)

		output := s.pushFolder(s.version("v2", ""), withOrder, 1)
		s.wantExit(s.pacectl(s.suggested(output, "rollout")...), 0)
		s.wantState(planner.UpToDate, s.hosts...)
	})
}

func TestWrongOrderIsRefusedWithItsLine(t *testing.T) {
	runWithServers(t, func(s *servers) {
		for line, status := range map[string]int{
			"order: [env=stagign]": 4, "order: [nobody]": 4, "order: [db=yes, env=staging]": 4,
			"order: [offline]": 2, "order: [facts.os=linux]": 2, "order: env=staging, db=yes": 2,
			"order: [all, db=yes]": 2, "order: [[db=yes]]": 2, "order: [env!=prod]": 2, "canary: env=staging": 2,
		} {
			s.wantLine(s.pushFolder(s.version("v1", ""), "soak: 1s\n"+line, status), "pace.yaml line 2", "order")
		}
		s.wantStarts()
	})
}
