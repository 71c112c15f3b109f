package rollouts

import (
	"path"
	"runtime"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/machine/config"
	"pace-node/internal/planner"
	"pace-node/test/bundletest"
)

// Whoever gives or takes access with a command must read that in its output.

var (
	sudoBob = native("/etc/sudoers.d/bob")

	motdEntry     = "{from: text, to: " + motd + "}"
	bobEntry      = "{from: text, to: " + sudoBob + "}"
	passwordEntry = "{from: password.tmpl, to: " + shopConf + "}"
)

// listing returns the files of a folder whose pace.yaml has these entries.
func (s *site) listing(c change, entries ...string) map[string]string {
	files := s.files(c)
	files["text"] = "text"
	files["password.tmpl"] = `{{ secret "password" }}`
	files["pace.yaml"] = "files: [" + strings.Join(entries, ", ") + "]\n"
	return files
}

// signs runs a command with the operator's key, and returns its output.
func (s *site) signs(status int, args ...string) string {
	s.Helper()
	env := cli.Env{Stdin: strings.NewReader("long value")}
	return s.wantExit(s.startCommand(s.leader(), env, append(args, "--key="+s.key.File)...), status)
}

func (s *site) pushFiles(status int, files map[string]string, flags ...string) string {
	s.Helper()
	return s.signs(status, append([]string{"push", bundletest.Folder(s.T, files), "--soak=0"}, flags...)...)
}

// wantLine fails unless one line of the output has all parts, and returns that line.
func (s *site) wantLine(output string, parts ...string) string {
	s.Helper()
	for line := range strings.Lines(output) {
		hasAll := true
		for _, part := range parts {
			hasAll = hasAll && strings.Contains(line, part)
		}
		if hasAll {
			return line
		}
	}
	s.Errorf("no line has all of %q:\n%s", parts, output)
	return ""
}

func TestRollbackNamesWhatComesBack(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		h := s.hosts[0]
		hasModes := runtime.GOOS != "windows"
		first := s.listing(v1, motdEntry, bobEntry)
		if hasModes {
			first = s.listing(v1, "{from: text, to: "+motd+", mode: '0666'}", bobEntry)
		}
		for _, name := range strings.Fields("ann ben bob cy dan eve fay zoe") {
			first[path.Join("admins", name)] = "a key"
		}
		first["pace.yaml"] += "values: {operators: [ann, bob], greeting: '<hi>'}\n"
		s.pushFiles(0, first)
		second := s.listing(v1, motdEntry, "{from: text, to: "+native("/etc/new")+"}")
		second["pace.yaml"] += "values: {operators: [ann], greeting: '<hi>'}\n"
		s.omits(s.wantLine(s.pushFiles(0, second), "values", "operators"), "greeting")

		question := s.signs(config.ExitUsage, "rollback", "1")
		s.wantLine(question, "#2", "admins/ann", "admins/zoe")
		s.omits(s.wantLine(question, h.Name, sudoBob), motd, native("/etc/new"))
		if hasModes {
			s.wantLine(question, h.Name, motd, "666")
		}
		s.wantLine(question, h.Name, native("/etc/new"))
		s.omits(s.wantLine(question, "values", "operators"), "greeting")

		// The machine still has #2, although its target has the files of #1 and one more.
		s.Must(s.leader().Do(api.Pause.With(api.None{})))
		first["more"] = "more"
		s.pushFiles(1, first, "--yes")
		s.wantLine(s.signs(config.ExitUsage, "rollback", "1"), "#2", "admins/bob")
	})
}

func TestFailedRollbackNamesTheSecretsThatWereSetSince(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		fits := true
		old := change{name: "old", apply: failsIf(func(*host) bool { return !fits })}
		s.signs(0, "secret", "set", "earlier-key", "--all")
		s.wait(time.Minute)
		s.wantExit(s.startPush(old), 0)
		s.wantExit(s.startPush(v2), 0)
		s.signs(0, "secret", "set", "later-key", "--all")
		s.signs(0, "secret", "set", "others-key", "--to=role=db")
		s.locked(func() { fits = false })

		for _, output := range []string{s.wantExit(s.startRollback("1"), 1), s.wantExit(s.pacectl("rollout"), 0)} {
			s.wantLine(output, "#1", "later-key")
			s.omits(output, "earlier-key", "others-key")
		}
	})
}

func TestDroppingAbsentIsAQuestion(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		h := s.hosts[0]
		s.label(s.key, 0, h.Name, "role=web")
		s.pushFiles(0, s.listing(v1, motdEntry, "{to: "+sudoBob+", absent: true, only: role=web}"))

		tidied := s.listing(v1, motdEntry)
		s.wantLine(s.pushFiles(config.ExitUsage, tidied), h.Name, sudoBob)
		s.Contains(s.pushFiles(config.ExitUsage, tidied, "--json"), strings.ReplaceAll(sudoBob, `\`, `\\`))
		s.wantLine(s.signs(config.ExitUsage, "label", h.Name, "role=db"), h.Name, sudoBob)

		// Control: with keep, the file stays deleted.
		s.pushFiles(0, s.listing(v1, motdEntry, "{to: "+sudoBob+", absent: true, keep: true}"))
		s.pushFiles(0, tidied)
	})
}

func TestDroppingKeepBeforeAllMachinesHaveItIsAQuestion(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		server, laptop := s.hosts[0], s.hosts[1]
		s.pushFiles(0, s.listing(v1, motdEntry, bobEntry))
		laptop.Stop()
		s.pushFiles(0, s.listing(v1, motdEntry, "{from: text, to: "+sudoBob+", keep: true}"))

		dropped := s.listing(v1, motdEntry)
		s.omits(s.wantLine(s.pushFiles(config.ExitUsage, dropped), laptop.Name, sudoBob, "keep"), server.Name)

		// Control. The push still says that the file stays, because its author may have meant to delete it.
		laptop.Start()
		s.until(patience, func() bool { return s.status(laptop).Push == 2 })
		s.wantLine(s.pushFiles(0, dropped), laptop.Name, server.Name, sudoBob)
		s.Equal(laptop.read(sudoBob), "text")
	})
}

func TestMachineThatLeavesAllPushesKeepsItsFiles(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		moved, removed := s.hosts[1], s.hosts[2]
		s.signs(0, "secret", "set", "password", "--to=role=db")
		s.wantLine(s.label(s.key, 0, moved.Name, removed.Name, "role=db"), moved.Name, removed.Name, "password")
		gone := native("/etc/gone")
		s.pushFiles(0, s.listing(v1, bobEntry, passwordEntry, "{to: "+gone+", absent: true}"), "--only=role=db")
		removed.Stop()

		for h, output := range map[*host]string{
			moved:   s.label(s.key, 0, moved.Name, "role=web"),
			removed: s.wantExit(s.pacectl("remove", removed.Name, "--yes"), 0),
		} {
			s.wantLine(output, h.Name, sudoBob)
			s.omits(s.wantLine(output, shopConf, "secret"), sudoBob)
			s.Contains(output, "password")
			s.omits(output, gone)
		}
		s.wantState(planner.Skipped, moved)
	})
}

func TestTakingASecretFromAMachineIsAQuestion(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		web, db := s.hosts[0], s.hosts[1]
		set := func(status int, flags ...string) string {
			return s.signs(status, append([]string{"secret", "set", "password"}, flags...)...)
		}
		s.label(s.key, 0, db.Name, "role=db")
		set(0, "--to=role=db")
		s.pushFiles(0, s.listing(v1, motdEntry, "{from: password.tmpl, to: "+shopConf+", only: role=db}"))

		for _, question := range []string{
			set(config.ExitUsage, "--to="+web.ID()),
			s.wantExit(s.pacectl("secret", "remove", "password"), config.ExitUsage),
		} {
			s.omits(s.wantLine(question, db.Name, "password"), web.Name)
			s.Contains(question, shopConf)
			s.omits(question, motd)
		}

		// Control: nobody loses it.
		s.omits(s.wantLine(set(0, "--all"), web.Name, "password"), db.Name)
		s.signs(0, "secret", "set", "unused", "--to=role=none")
		s.wantExit(s.pacectl("secret", "remove", "unused"), 0)

		s.wantLine(set(0, "--to=role=db", "--yes"), web.Name, "password")
	})
}

func TestRevertNamesWhatCameBack_Race(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		h := s.hosts[0]
		isBroken := false
		site := change{name: "site", check: failsIf(func(*host) bool { return isBroken })}
		s.pushFiles(0, s.listing(site, motdEntry, bobEntry))

		// Control: the push itself is bad.
		bad := s.pushFiles(1, s.listing(change{name: "bad", check: fails}, motdEntry), "--check-timeout=2s")
		s.omits(s.wantLine(bad, "revert", h.Name, sudoBob), motd)
		s.omits(bad, "already")

		// The site breaks just before the push, so no periodic check has seen that.
		s.locked(func() { isBroken = true })
		output := s.pushFiles(1, s.listing(site, motdEntry), "--check-timeout=2s")
		s.wantLine(output, "revert", h.Name, sudoBob)
		s.wantLine(output, "check", "already", h.Name)
	})
}

func TestPushNamesTheFilesThatStay(t *testing.T) {
	run(t, 1, 3, func(s *site) {
		path := native("/bob")
		usual, edited, hadIt, hadOther := s.hosts[0], s.hosts[1], s.hosts[2], s.hosts[3]
		hadIt.edit(path, "text")
		hadOther.edit(path, "an old key")
		s.pushFiles(0, s.listing(v1, motdEntry, "{from: text, to: "+path+"}"))
		edited.edit(path, "edited")

		_, result, _ := strings.Cut(s.pushFiles(exitDeferred, s.listing(v1, motdEntry)), "4 of 4")
		s.omits(s.wantLine(result, edited.Name, path), usual.Name, hadIt.Name, hadOther.Name)
		s.omits(s.wantLine(result, hadIt.Name, path), usual.Name, edited.Name, hadOther.Name)
		s.omits(s.wantLine(result, hadOther.Name, path, "original"), usual.Name, edited.Name)
		s.Contains(s.wantExit(s.pacectl(s.suggested(result, "output")...), 0), path)

		s.omits(s.pushFiles(0, s.listing(v2, motdEntry)), path)
	})
}

func TestLabelAndSecretNameTheFilesThatTheyChange(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		h := s.hosts[0]
		s.signs(0, "secret", "set", "password", "--all")
		files := s.listing(v1, motdEntry, "{from: sudo.tmpl, to: "+sudoBob+"}")
		files["sudo.tmpl"] = `{{ if default "" .Labels.dev }}bob ALL=(ALL) ALL{{ end }}`
		s.pushFiles(0, files)
		s.omits(s.wantLine(s.label(s.key, 0, h.Name, "dev=yes"), h.Name, sudoBob), motd)
		s.omits(s.label(s.key, 0, h.Name, "rack=7"), sudoBob)

		// A push has already said what it changes.
		files["sudo.tmpl"] = `{{ secret "password" }}`
		s.omits(s.pushFiles(0, files), sudoBob)

		env := cli.Env{Stdin: strings.NewReader("another value")}
		set := s.startCommand(s.leader(), env, "secret", "set", "password", "--all", "--key="+s.key.File)
		s.wantLine(s.wantExit(set, 0), h.Name, sudoBob)
	})
}

func TestLabelThatMovesAMachineRunsItsFormerCommand(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		h := s.hosts[0]
		staging := s.listing(v1, "{from: text, to: "+shopConf+", then: reload}")
		s.label(s.key, 0, h.Name, "env=prod")
		s.pushFiles(0, s.listing(v1, motdEntry), "--only=env=prod")
		s.label(s.key, 0, h.Name, "env=staging")
		s.pushFiles(0, staging, "--only=env=staging", "--yes")

		s.omits(s.signs(0, "label", h.Name, "env=prod", "--yes"), "command")
		s.Contains(s.wantExit(s.pacectl("output", h.Name), 0), "reload")
		s.Equal(s.status(h).Drift, "")
	})
}

func TestJoiningAndDemotingNameTheSecrets(t *testing.T) {
	run(t, 3, 0, func(s *site) {
		s.signs(0, "secret", "set", "password", "--to=role=db")

		h := s.trust(s.boot())
		s.wait(10 * time.Second)
		approve := []string{"approve", h.ID(), "--key=" + h.Key().String(), "--signing-key=" + s.key.File}
		s.wantLine(s.wantExit(s.pacectl(append(approve, "--label=role=db")...), 0), h.Name, "password")

		s.Contains(s.wantExit(s.pacectl("demote", s.hosts[1].Name), 0), "password")
	})
}

func TestRowsOfAPushAddUp(t *testing.T) {
	run(t, 1, 3, func(s *site) {
		output := s.wantExit(s.startPush(v1, "--canary="+s.hosts[1].Name), 0)
		s.wantLine(output, "canary", s.hosts[1].Name, "applied")
		s.wantLine(output, "voter", s.hosts[0].Name, "applied")
		s.wantLine(output, "2 machines", "applied")
		s.omits(output, s.leader().Entry(s.hosts[1].Machine).Deployment.Group)

		// Control: the groups explain why there are two canaries.
		s.label(s.key, 0, s.hosts[2].Name, "role=db")
		s.wantLine(s.wantExit(s.startPush(v2), 0), "canary", s.hosts[2].Name, "role=db")
	})
}
