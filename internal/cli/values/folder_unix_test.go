//go:build unix

package values

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

func (m *machine) hasAccess(name string, mode fs.FileMode, group int) {
	m.t.Helper()
	info := must(os.Stat(m.path(name)))
	equal(m.t, info.Mode().Perm(), mode)
	if !info.IsDir() {
		equal(m.t, int(info.Sys().(*syscall.Stat_t).Gid), group)
	}
}

func TestGroupAndModeAreRepaired(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o077))
	m, group := setup(t), os.Getegid()
	m.passes(1)
	if os.Geteuid() == 0 {
		m.hasAccess(key, 0o640, 0)
		group = 54321
	} else {
		m.hasAccess(key, 0o600, group)
	}

	m.group = strconv.Itoa(group)
	isOpenToGroup := func() {
		t.Helper()
		for _, folder := range []string{"..", ".", "ssl"} {
			m.hasAccess(folder, 0o755, group)
		}
		m.hasAccess(key, 0o640, group)
		m.hasAccess(recordFile, 0o600, os.Getegid())
	}
	m.passes(1) // The service may have failed to read the copy.
	isOpenToGroup()

	for name, mode := range map[string]fs.FileMode{".": 0o700, "ssl": 0o700, key: 0o644} {
		equal(t, os.Chmod(m.path(name), mode), nil)
	}
	m.passes(0)
	isOpenToGroup()

	m.put("own", "relies on the folder's mode")
	equal(t, os.Chmod(m.dir, 0o700), nil)
	m.isRefused()
	m.hasAccess(".", 0o700, group)
}

func TestUnknownGroupIsRefused(t *testing.T) {
	m := setup(t)
	for _, m.group = range []string{"no-such-group", "4294967295", "4294967296"} {
		m.isRefused()
	}
}

func TestFolderThatOthersCanChangeIsRefused(t *testing.T) {
	m := setup(t)
	m.passes(1)
	m.stored = answer("second")
	for _, folder := range []string{"../..", "..", ".", "ssl"} {
		for _, mode := range []fs.FileMode{0o775, 0o757} {
			equal(t, os.Chmod(m.path(folder), mode), nil)
			m.isRefused()
		}
		equal(t, os.Chmod(m.path(folder), 0o755), nil)
		if os.Geteuid() == 0 {
			equal(t, os.Chown(m.path(folder), 54321, -1), nil)
			m.isRefused()
			equal(t, os.Chown(m.path(folder), 0, -1), nil)
		}
	}

	// In a folder like /tmp, others could plant a file, but cannot replace a subfolder.
	equal(t, os.Chmod(m.dir, 0o777|fs.ModeSticky), nil)
	m.isRefused()
	m.dir = m.path("below")
	m.passes(1)
}

func TestNothingIsCreatedBelowAnUnsafeFolder(t *testing.T) {
	m := setup(t)
	equal(t, os.Chmod(m.path("../.."), 0o777), nil)
	m.isRefused()
	equal(t, len(must(os.ReadDir(m.path("../..")))), 0)
}

func TestLinksAreNotFollowed(t *testing.T) {
	for _, name := range []string{".", "ssl", settings, recordFile, lockFile} {
		m := setup(t)
		m.passes(1)
		target := m.path("../target")
		equal(t, os.Rename(m.path(name), target), nil)
		equal(t, os.Symlink(target, m.path(name)), nil)

		m.stored = answer("second")
		m.isRefused()
		m.all = false
		m.isRefused()
	}
}

// On macOS, /etc is such a link.
func TestOwnLinkAboveTheFolderIsAccepted(t *testing.T) {
	m := setup(t)
	equal(t, os.Mkdir(m.path("../../real"), 0o755), nil)
	equal(t, os.Symlink("real", filepath.Dir(m.dir)), nil)
	m.passes(1)
}

func TestLockSurvivesTheDeletionOfTheFolder(t *testing.T) {
	m := setup(t)
	watcher := must(m.start())
	defer watcher.Folder.Close()
	must(watcher.Pass(t.Context()))
	equal(t, os.RemoveAll(m.dir), nil)
	must(watcher.Pass(t.Context()))
	m.isRefused()
}

func TestCommandStopsAtItsFirstFailure(t *testing.T) {
	var output strings.Builder
	equal(t, RunInShell(t.Context(), "echo a; false; echo b", &output) != nil, true)
	equal(t, output.String(), "a\n")
}

// After a crash at any step, each file is whole. The next process finishes the work, whichever answer it gets.
func TestCrashAtEachStep(t *testing.T) {
	first, other := answer("first", "files/old", "files/d"), answer("other", "files/new", "files/d/f")
	fewer := files{settings: first[settings]}
	for _, answers := range [][2]files{{other, first}, {other, other}, {other, fewer}, {fewer, fewer}} {
		second, next := answers[0], answers[1]
		for step, crashed := 1, true; crashed; step++ {
			m := setup(t)
			m.stored = first
			m.passes(1)

			m.stored = second
			crashed = m.crashesAt(step)
			visible := m.copied()
			maps.DeleteFunc(visible, func(name, _ string) bool { return strings.HasSuffix(name, ".tmp~") })
			for name, text := range visible {
				equal(t, text == first[name] || text == second[name], true)
			}

			loaded := []files{first, second}[m.runs-1]
			m.runs = 0
			m.stored = next
			equal(t, m.once(), nil)
			m.has(next)
			if !maps.Equal(visible, next) || !maps.Equal(loaded, next) {
				equal(t, m.runs, 1)
			}
		}
	}
}

// crashesAt runs a process that ends at its nth failpoint. It returns false if the process has fewer.
func (m *machine) crashesAt(n int) (crashed bool) {
	defer func() {
		m.failpoint = nil
		if cause := recover(); cause != nil && cause != errFailed {
			panic(cause)
		}
	}()
	m.failpoint = func(string) {
		if n--; n == 0 {
			crashed = true
			panic(errFailed)
		}
	}
	equal(m.t, m.once(), nil)
	return false
}
