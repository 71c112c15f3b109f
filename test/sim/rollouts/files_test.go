package rollouts

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/cli"
	"pace-node/internal/files/disk"
	"pace-node/internal/planner"
	"pace-node/test/sim"
)

// The tests of package executor cover how files are placed. These cover what the fleet makes of them.

// native returns a Unix path as a destination for this system.
func native(path string) string {
	if runtime.GOOS == "windows" {
		return "C:" + filepath.FromSlash(path)
	}
	return path
}

// entry is one line in a change's list of files.
type entry struct {
	to, text string // a text with {{ is a template
	role     string // if set, it is only for the hosts with this role
	reloads  bool   // its command is the change's reload
}

// addList adds a change's pace.yaml, and the files that it lists.
func addList(files map[string]string, c change) {
	list := "files:\n"
	for i, e := range c.list {
		from := fmt.Sprint("file-", i)
		if strings.Contains(e.text, "{{") {
			from += ".tmpl"
		}
		files[from] = e.text

		list += fmt.Sprintf("  - from: %s\n    to: %s\n", from, e.to)
		if e.role != "" {
			list += "    only: role=" + e.role + "\n"
		}
		if e.reloads {
			list += "    then: reload " + c.name + "\n"
		}
	}
	files["pace.yaml"] = list
}

// placed returns the content of all files below a host's root, by their paths.
func (h *host) placed() map[string]string {
	files := map[string]string{}
	h.site.Must(fs.WalkDir(os.DirFS(h.root), ".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			files[native("/"+path)] = h.read("/" + path)
		}
		return err
	}))
	return files
}

// read returns "" for a missing file.
func (h *host) read(path string) string {
	content, _ := os.ReadFile(disk.Tree{Root: h.root}.Locate(path))
	return string(content)
}

func (h *host) edit(path, text string) {
	h.site.Must(os.WriteFile(disk.Tree{Root: h.root}.Locate(path), []byte(text), 0o644))
}

var (
	motd     = native("/etc/motd")
	shopConf = native("/etc/shop/shop.conf")
)

// driftTime is enough for a host to notice an edit, and to tell the leader.
const driftTime = 5*time.Minute + 15*time.Second

func shop(name string) change {
	return change{name: name, list: []entry{{to: motd, text: "Hello\n"}, {to: shopConf, text: name, reloads: true}}}
}

func (s *site) wantDrift(h *host, files string) {
	s.Helper()
	s.until(driftTime, func() bool { return s.status(h).Drift == files })
}

func TestPushOfTheSameFilesRepairsOnlyDriftedMachines(t *testing.T) {
	for name, delay := range map[string]time.Duration{"not reported yet": 0, "reported": driftTime} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 2, func(s *site) {
				edited := s.hosts[1]
				s.rollOut(shop("v1"))
				edited.edit(motd, "Hacked")
				s.wait(delay)

				s.wantExit(s.startPush(shop("v1")), 0)
				s.Equal(edited.read(motd), "Hello\n")
				s.Equal(s.status(edited).Drift, "")
				s.wantRuns("v1", 3+1)

				s.wantExit(s.startPush(shop("v1")), 0)
				s.wantRuns("v1", 3+1)
			})
		})
	}
}

func TestDriftIsAWarningThatStopsNothing(t *testing.T) {
	run(t, 3, 2, func(s *site) {
		follower, edited, other := s.hosts[1], s.hosts[3], s.hosts[4]
		s.rollOut(shop("v1"))
		edited.edit(motd, "Hacked")
		s.wantDrift(edited, motd)
		s.wantState(planner.UpToDate, edited)

		s.until(time.Minute, s.leader().Reports(conditions.FilesDrifted.ID, motd))
		s.Contains(s.wantExit(s.pacectl("status", "--check"), 1), motd)
		s.Contains(s.wantExit(s.pacectl("machines", "drifted"), 0), motd)
		s.Contains(s.wantExit(s.pacectl("show", edited.Name), 0), motd)
		s.omits(s.wantExit(s.pacectl("machines", "drifted"), 0), other.Name)

		// Each voter's advice works, and applies only on that machine.
		for i, voter := range []*host{s.leader(), follower} {
			edited.edit(motd, "Hacked")
			s.wantDrift(edited, motd)
			status := s.wantExit(s.startCommand(voter, cli.Env{}, "status"), 0)
			s.wantExit(s.pacectl(s.suggested(status, "apply")...), 0)
			s.Equal(s.status(edited).Drift, "")
			s.Equal(edited.read(motd), "Hello\n")
			s.wantRuns("v1", 5+i+1)
		}
		s.until(time.Minute, s.leader().Clears(conditions.FilesDrifted.ID))

		// A drifted canary still proves its push.
		s.do(api.Hold, other)
		s.policy.Soak = time.Minute
		s.push(shop("v2"))
		s.Equal(s.waitForStart("v2", 1).Name, edited.Name)
		s.Must(s.leader().Do(api.Pause.With(api.None{})))
		edited.edit(motd, "Hacked")
		s.wantState(planner.UpToDate, edited)
		s.wantDrift(edited, motd)
		s.resume()
		s.do(api.Release, other)
		s.wantState(planner.UpToDate, s.hosts...)
		s.wantRuns("v2", 5)
		s.Equal(s.status(edited).Drift, motd)
	})
}

func TestFileWithoutAnEntryIsNotRepaired(t *testing.T) {
	run(t, 3, 0, func(s *site) {
		h := s.hosts[2]
		s.Must(os.MkdirAll(filepath.Dir(disk.Tree{Root: h.root}.Locate(motd)), 0o755))
		h.edit(motd, "Hello\n")
		s.policy.Repair = true
		s.rollOut(shop("v1"))
		v2 := shop("v2")
		v2.list = v2.list[1:]
		s.rollOut(v2)

		s.wait(repairTime)
		s.wantRuns("v2", 3)
		for _, voter := range s.hosts {
			status := s.wantExit(s.startCommand(voter, cli.Env{}, "status"), 0)
			s.wantNoSuggestion(status, "apply")
			s.Contains(s.wantExit(s.pacectl(s.suggested(status, "machines")...), 0), h.Name)
		}
		s.wantNoSuggestion(s.wantExit(s.pacectl("show", h.Name), 0), "apply")

		h.edit(shopConf, "edited")
		s.until(repairTime, func() bool { return h.read(shopConf) == "v2" })
	})
}

func TestFileThatChangesAllDayCostsFewCommits(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		h := s.hosts[0]
		s.rollOut(shop("v1"))
		before := h.View().Revision()

		const rounds = 18
		for range rounds {
			h.edit(motd, "a daemon's text")
			time.Sleep(driftTime)
			s.Equal(s.status(h).Drift, motd)
			h.edit(motd, "Hello\n")
			time.Sleep(driftTime)
		}
		if commits := h.View().Revision() - before; commits > rounds {
			s.Fatalf("%d changes have cost %d commits", 2*rounds, commits)
		}

		time.Sleep(3 * time.Hour)
		s.wantDrift(h, "")
	})
}

func TestDriftedFilesAreRepaired(t *testing.T) {
	run(t, 1, 3, func(s *site) {
		leader, held, busy, broken := s.hosts[0], s.hosts[1], s.hosts[2], s.hosts[3]
		serviceIsDown := false
		c := shop("v1")
		c.ready = whenIdle
		c.reload = failsIf(func(h *host) bool { return serviceIsDown && h == broken })
		s.policy.Repair = true
		s.rollOut(c)

		s.do(api.Hold, held)
		s.setJob("a build is running", busy)
		s.locked(func() { serviceIsDown = true })
		for _, h := range s.hosts {
			h.edit(shopConf, "edited")
		}
		s.until(repairTime, func() bool { return leader.read(shopConf) == "v1" })
		s.until(repairTime, func() bool { return s.status(busy).Deferral == "a build is running" })
		s.Contains(s.wantState(planner.Failed, broken), "nothing was reverted")
		s.Equal([]string{held.read(shopConf), busy.read(shopConf)}, []string{"edited", "edited"})

		// The bundle has no check, so nothing but a retry shows that the machine works.
		s.always = func() { s.Equal(s.status(broken).Configuration == planner.UpToDate, false) }
		s.wait(driftTime)
		s.always = func() {}
		s.Equal(len(s.leader().View().Rollout().Failures), 0)

		s.locked(func() { serviceIsDown = false })
		s.setJob("", busy)
		s.wantState(planner.UpToDate, broken)
		s.wantDrift(busy, "")
		s.Equal(busy.read(shopConf), "v1")
		s.Equal(s.status(held).Drift, shopConf)
	})
}

func TestFileStaysDriftedUntilItsCommandHasSucceeded(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		h := s.hosts[0]
		serviceIsDown := false
		c := shop("v1")
		c.check = noDrift
		c.reload = failsIf(func(*host) bool { return serviceIsDown })
		s.policy.Repair = true
		s.rollOut(c)

		s.locked(func() { serviceIsDown = true })
		h.edit(shopConf, "edited")
		s.until(repairTime, func() bool { return s.status(h).Configuration == planner.Failed })
		s.wantState(planner.UpToDate, h) // check passes
		s.Equal(s.status(h).Drift, shopConf)

		s.locked(func() { serviceIsDown = false })
		s.until(repairTime, func() bool { return s.status(h).Drift == "" })
	})
}

func TestOnlyAdministratorsReadTheTextOfAFailedCommand(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		h := s.hosts[0]
		bad := shop("hunter2") // The name is a part of its command.
		bad.reload = fails
		s.wantExit(s.startPush(bad, "--message=bad"), 1)
		s.Contains(s.wantState(planner.Failed, h), shopConf)

		public := sim.JSON([]any{
			sim.Ask(h.Machine, api.GetOverview, api.None{}), sim.Ask(h.Machine, api.GetAudit, api.None{}),
			sim.Ask(h.Machine, api.ListMachines, api.MachineQuery{}),
		})
		s.omits(string(public), "hunter2")
		s.Contains(s.wantExit(s.pacectl("output", h.Name), 0), "reload hunter2")
	})
}
