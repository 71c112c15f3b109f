package rollouts

import (
	"crypto/rand"
	"fmt"
	"testing"
	"time"

	"pace-node/internal/machine/config"
)

// In an incident, a rollback must be quick, and the printed advice must be the right thing to do.

func TestRollbackSoaksOnlyIfAsked(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		const soak = 30 * time.Second
		soaks := func(args ...string) bool {
			began := time.Now()
			s.signs(0, append(args, "--yes")...)
			return time.Since(began) >= soak
		}
		checked := change{name: "checked", check: func(*host) error { return nil }}
		s.wantExit(s.startPush(checked, "--soak=30s"), 0)

		s.wantExit(s.startPush(v2), 0)
		s.Equal(soaks("rollback", "1"), false)
		s.Equal(soaks("secret", "set", "password", "--to=all"), true)

		s.wantExit(s.startPush(change{name: "bad", apply: fails}, "--yes"), 1)
		s.wantExit(s.pacectl("apply", s.hosts[0].Name), 1) // The rollback's attempt carries this command too.
		s.Equal(soaks("rollback", "3", "--soak=0"), false)
		s.Equal(soaks("label", s.hosts[0].Name, "rack=7"), true)

		s.wantExit(s.startPush(v2, "--yes"), 0)
		s.Equal(soaks("rollback", "1", "--soak=30s"), true)
	})
}

func TestRollbackKeepsTheLimitsOfItsPush(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		s.wantExit(s.startPush(v1, "--max-failures=1", "--batch=2", "--canary="+s.hosts[0].Name), 0)
		s.wantExit(s.startPush(v2), 0)

		s.signs(0, "rollback", "--yes")
		restored := s.leader().View().Rollout().Newest()
		s.Equal(restored.MaxFailures, 1)
		s.Equal(restored.Batch, 2)
		s.Equal(restored.Canary, "")

		s.signs(0, "rollback", "1", "--yes", "--max-failures=5")
		s.Equal(s.leader().View().Rollout().Newest().MaxFailures, 5)
	})
}

func TestRollbackMakesTheChecksOfPush(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		first, second := s.hosts[0].Name, s.hosts[1].Name
		s.signs(0, "label", first, "db=primary", "--yes")
		s.signs(0, "label", second, "db=replica", "--yes")

		files := s.listing(v1, "{from: db.tmpl, to: "+motd+"}")
		files["db.tmpl"] = `{{ if eq .Labels.db "archive" }}{{ .Values.bucket }}{{ end }}`
		files["pace.yaml"] += fmt.Sprintf("machines: {%s: {labels: {db: primary}}, %s: {labels: {db: replica}}}\n",
			first, second)
		noise := make([]byte, 600<<10) // It does not fit into one answer.
		_, _ = rand.Read(noise)
		files["bulk"] = string(noise)
		s.pushFiles(0, files, "--order=db=replica")
		s.pushFiles(0, s.listing(v2, motdEntry), "--yes")
		s.omits(s.signs(config.ExitUsage, "rollback", "1"), "db=primary") // control

		s.signs(0, "label", second, "db=primary", "--yes")
		s.signs(0, "label", first, "db=retired", "--yes")
		question := s.signs(config.ExitUsage, "rollback", "1")
		s.wantLine(question, first, "db=retired", "#1", "db=primary")
		s.wantLine(question, "db=replica", "--skip")

		s.signs(0, "label", first, "db=archive", "--yes")
		s.wantLine(s.signs(config.ExitUsage, "rollback", "1", "--yes"), first, "db.tmpl")
		s.signs(0, "rollback", "1", "--yes", "--only="+second, "--order=all")
	})
}

func TestPushAfterAFailoverNamesTheDeadVoter(t *testing.T) {
	run(t, 3, 0, func(s *site) {
		replica, primary := s.hosts[1], s.hosts[2]
		s.signs(0, "label", primary.Name, "primary=yes", "--yes")
		s.wantExit(s.startPush(v1, "--order=primary=yes"), 0)
		primary.Stop()
		s.wait(90 * time.Second)

		s.signs(0, "label", replica.Name, "primary=yes", "--yes", "--no-wait")
		s.signs(0, "label", primary.Name, "primary-", "--yes", "--no-wait")
		advice := s.wantExit(s.startPush(v2, "--order=primary=yes"), 1)
		s.wantNoSuggestion(advice, "hold")
		s.Contains(advice, "demote "+primary.Name)

		s.wantExit(s.pacectl(s.suggested(advice, "demote")...), 0)
		s.wantInstalled(v2.name, s.hosts[:2]...)
	})
}
