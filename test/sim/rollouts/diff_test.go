package rollouts

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/messages"
	"pace-node/internal/machine/config"
	"pace-node/internal/planner"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

func (s *site) startDiff(c change, flags ...string) *command {
	return s.pacectl(append([]string{"diff", bundletest.Folder(s.T, s.files(c)), "--key=" + s.key.File}, flags...)...)
}

// headingsOver returns the headings in the output of diff that have a text below them.
func headingsOver(output, text string) (headings []string) {
	var heading string
	for line := range strings.Lines(output) {
		if !strings.HasPrefix(line, " ") {
			heading = strings.TrimSpace(line)
		} else if strings.Contains(line, text) {
			headings = append(headings, heading)
		}
	}
	return headings
}

// wantBelow checks that diff has printed a text once, below the names of exactly these hosts.
func (s *site) wantBelow(output, text string, hosts ...*host) {
	s.Helper()
	headings := headingsOver(output, text)
	isWrong := func(h *host) bool { return strings.Contains(headings[0], h.Name) != slices.Contains(hosts, h) }
	if len(headings) != 1 || slices.ContainsFunc(s.hosts, isWrong) {
		s.Fatalf("%q is below %q in:\n%s", text, headings, output)
	}
}

// openRoots lets everybody read the hosts' roots, so that diff shows the lines of public files.
func (s *site) openRoots() {
	for _, h := range s.hosts {
		s.Must(os.Chmod(h.root, 0o755))
		if runtime.GOOS == "windows" {
			const everybodyReads = "*S-1-1-0:(OI)(CI)RX"
			s.Must(exec.Command("icacls", h.root, "/grant", everybodyReads).Run())
		}
	}
}

func TestDiffPredictsThePushAndChangesNothing(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		voter := s.hosts[0]
		web1, web2, db := s.addWith("role", "web"), s.addWith("role", "web"), s.addWith("role", "db")
		s.openRoots()
		shopOn := func(name, port string) change {
			return change{name: name, list: []entry{
				{to: shopConf, text: "listen " + port + ";\n", role: "web", reloads: true},
				{to: shopEnv, text: name + passwordField, role: "db"},
			}}
		}
		old, next := shopOn("old", "80"), shopOn("next", "8080")
		old.list = append(old.list, entry{to: motd, text: "Hello\n"})
		s.wantExit(s.startSecret("hunter2-value", "--to=all"), 0)
		s.rollOut(old)
		s.wantExit(s.startDiff(old), 0)

		// db has not applied its new label yet. diff must use that label, and must not record it.
		s.do(api.Hold, db)
		s.label(s.key, config.ExitDeferred, db.Name, "zone=east")
		next.list = append(next.list, entry{to: native("/etc/zone"), text: "{{ .Labels.zone }}\n", role: "db"})
		state := func(h *host) any {
			labels, _ := os.ReadFile(h.Path("bundle/labels.json"))
			return []any{h.placed(), h.onDisk(), string(labels)}
		}
		before := []any{state(web1), state(db)}
		s.locked(func() {
			s.onScript = func(h *host, script string, _ change) { s.Errorf("%s runs %s", h.Name, script) }
		})

		output := s.wantExit(s.startDiff(next), config.ExitDiffers)
		if runtime.GOOS == "windows" && os.Getenv("WINELOADER") != "" {
			s.Logf("Wine stores no access lists, so all files are private, and diff shows no lines")
		} else {
			s.wantBelow(output, "-listen 80;", web1, web2)
			s.wantBelow(output, "+listen 8080;", web1, web2)
			s.wantBelow(output, "+east", db)
		}
		s.wantBelow(output, "reload next", web1, web2)
		s.wantBelow(output, shopEnv, db)
		s.wantBelow(output, motd, s.hosts...)
		s.omits(output, "hunter2")
		s.omits(s.wantExit(s.startDiff(next, "--only=role=db"), config.ExitDiffers), web1.Name, shopConf)

		prediction := s.startDiff(next, "--json")
		s.wantExit(prediction, config.ExitDiffers)
		s.Equal([]any{state(web1), state(db)}, before)
		s.Equal(len(web1.commands), 0)
		s.locked(func() { s.onScript = nil })
		for _, record := range []string{"history", "log"} {
			s.Contains(s.wantExit(s.pacectl(record, web1.Name), 0), "diff with the folder")
		}

		// The push changes exactly the predicted paths.
		had := map[*host]map[string]string{}
		for _, h := range s.hosts {
			had[h] = h.placed()
		}
		s.do(api.Release, db)
		s.rollOut(next)
		var report api.DiffReport
		s.Must(json.Unmarshal([]byte(prediction.stdout.String()), &report))
		for _, h := range s.hosts {
			has := h.placed()
			paths := maps.Clone(has)
			maps.Copy(paths, had[h])
			maps.DeleteFunc(paths, func(path, _ string) bool { return has[path] == had[h][path] })

			var predicted []string
			at := slices.IndexFunc(report.Machines, func(m api.DiffMachine) bool { return m.ID == h.ID() })
			for _, change := range report.Machines[at].Diff.Changes {
				predicted = append(predicted, change.Path)
			}
			s.Equal(slices.Sorted(slices.Values(predicted)), slices.Sorted(maps.Keys(paths)))
		}

		// A failure weighs more than a difference, and that more than an offline machine.
		web2.Stop()
		s.until(patience, func() bool { return s.status(web2).Status == api.Offline })
		s.wantBelow(s.wantExit(s.startDiff(next), config.ExitDeferred), "offline", web2)
		s.wantExit(s.startDiff(old), config.ExitDiffers)
		needsRole := change{name: "role", list: []entry{{to: motd, text: "{{ .Labels.role }}"}}}
		s.wantBelow(s.wantExit(s.startDiff(needsRole), config.ExitFailed), ".Labels.role", voter)
	})
}

func TestLimitedKeyComparesOnlyItsOwnMachines(t *testing.T) {
	runWithPipeline(t, func(s *pipeline) {
		s.openRoots()
		withLimitedKey := "--key=" + s.ci.File
		s.wantExit(s.startDiff(shop("v2"), withLimitedKey, "--only="+staging), config.ExitDiffers)

		output := s.wantExit(s.startDiff(shop("v2"), withLimitedKey), config.ExitFailed)
		s.wantBelow(output, motd, s.staged...)
		s.wantBelow(output, staging, s.voter, s.prod[0], s.prod[1])
	})
}

func TestHackedMachineCannotForgeAnotherMachinesDiff(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		voter, hacked := s.hosts[0], s.hosts[1]
		s.rollOut(shop("v1"))

		forged := "x\n" + voter.Name + "\n  forged\r\x1b[2J\u009b\u202e"
		lie := messages.FileChange{Path: forged, Action: "add\n", Notes: []string{forged}, Lines: forged}
		texts := []string{forged}
		answer := messages.Diff{Changes: []messages.FileChange{lie, lie}, Commands: texts, Scripts: texts}
		diffWithLie := func() string {
			c := s.startDiff(shop("v1"))
			c.intercept = func(node api.Caller) api.Caller {
				return func(ctx context.Context, request api.Request) ([]byte, error) {
					encoded, err := node(ctx, request)
					var run api.RunAnswer
					if json.Unmarshal(encoded, &run) != nil || len(run.Replies) == 0 {
						return encoded, err
					}
					for i, reply := range run.Replies {
						if reply.ID == hacked.ID() && reply.Result.State == messages.RunSucceeded {
							run.Replies[i].Result.Output = sim.JSON(answer)
						}
					}
					return sim.JSON(run), err
				}
			}
			return s.wantExit(c, config.ExitDiffers)
		}

		output := diffWithLie()
		s.omits(output, "\r", "\x1b", "\u009b", "\u202e")
		s.Equal(slices.Compact(headingsOver(output, "forged")), []string{hacked.Name})

		// It cannot borrow a name either.
		for _, name := range []string{voter.Name, voter.Name + " and 7 more"} {
			hacked.Restart(hacked.configure, sim.Named(name))
			s.until(time.Minute, func() bool { return s.status(hacked).Name == name })
			s.wantState(planner.Outdated, hacked)
			s.Equal(slices.Contains(headingsOver(diffWithLie(), "forged"), name), false)
		}
	})
}
