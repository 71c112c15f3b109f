//go:build unix

package executor_test

// This file checks that a file goes with its entry or counts as drift, and that a copy stays of what has gone.

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"

	"pace-node/internal/format/terms"
)

// ageOriginals makes all originals too old to come back.
func (s *server) ageOriginals() {
	path := s.home.Dir + "/placed-files.json"
	saved, err := os.ReadFile(path)
	check(s.t, err)
	saved = regexp.MustCompile(`"replaced_at": ?\d+`).ReplaceAll(saved, []byte(`"replaced_at": 1`))
	check(s.t, os.WriteFile(path, saved, 0))
}

// displaceCopies overwrites more edits of path than smallLimits has room for. entries must list it.
func (s *server) displaceCopies(path string, entries ...string) {
	for i := range 3 {
		s.overwrite(path, padded(fmt.Sprint("later ", i), 70))
		s.places(entries...)
	}
	s.places(entries...)
}

func TestEditedFileGoesWithItsEntry(t *testing.T) {
	s := newServerWithSmallLimits(t)
	const other = "from: one, to: /etc/other"
	s.create("/etc/replaced", "original", os.Geteuid(), 0o644)
	s.create("/etc/deleted", "original", os.Geteuid(), 0o644)
	s.places(other, "from: one, to: /etc/added", "from: one, to: /etc/replaced", "from: secret.tmpl, to: /etc/secret",
		"from: one, to: /etc/deleted", "absent: true, to: /etc/created")
	edited := []string{"/etc/added", "/etc/replaced", "/etc/secret"}
	for _, path := range edited {
		s.overwrite(path, "one\n"+path)
	}
	check(t, os.Remove(s.root+"/etc/deleted"))
	s.create("/etc/created", "not ours", os.Geteuid(), 0o644)

	s.places(other)
	s.hasDrift("")
	for path, want := range map[string]string{
		"/etc/added": "", "/etc/replaced": "original", "/etc/secret": "",
		"/etc/deleted": "", "/etc/created": "not ours",
	} {
		s.has(path, want)
	}

	s.displaceCopies("/etc/other", other)
	for _, path := range edited {
		s.hasSaved("one\n" + path)
	}
}

func TestFileThatStaysIsDriftUntilSomebodyDecides(t *testing.T) {
	const entry, stays = "from: one, to: /etc/a", terms.UnlistedDrift + "/etc/a"
	for name, test := range map[string]struct {
		decide      func(*server)
		want, drift string
	}{
		"keep":    {func(s *server) { s.places(entry + ", keep: true"); s.places() }, "one", ""},
		"absent":  {func(s *server) { s.places("absent: true, to: /etc/a"); s.places() }, "", ""},
		"deleted": {func(s *server) { check(s.t, os.Remove(s.root+"/etc/a")) }, "", ""},

		"listed again": {func(s *server) { s.places("from: two, to: /etc/a"); s.places() }, "one", stays},
		"no list":      {func(s *server) { s.serial++; s.applies(s.bundle(s.serial, "script")) }, "one", stays},
		"failed pushes": {func(s *server) {
			good := s.serial
			s.reverts(good, "absent: true, to: /etc/a")
			s.reverts(good, entry+", keep: true")
			s.reverts(good)
		}, "one", stays},
	} {
		t.Run(name, func(t *testing.T) {
			s := newServer(t)
			s.create("/etc/a", "original", os.Geteuid(), 0o644)
			s.places(entry)
			s.ageOriginals()
			if status := s.places(); status.Drift != stays {
				t.Fatalf("got %+v", status)
			}
			s.hasDrift(stays)

			test.decide(s)
			s.has("/etc/a", test.want)
			s.hasDrift(test.drift)
		})
	}
}

// No entry could end that drift, because a list cannot have both paths.
func TestFileThatIsListedByAnotherPathIsNoDrift(t *testing.T) {
	s := newServer(t)
	s.create("/etc/a", "one", os.Geteuid(), 0o644)
	check(t, os.Symlink("etc", s.root+"/alias"))
	s.places("from: one, to: /alias/a")
	if status := s.places("from: one, to: /etc/a"); status.Drift != "" {
		t.Errorf("got %+v", status)
	}
	s.hasDrift("")
}

func TestFirstOverwrittenEditIsNeverPruned(t *testing.T) {
	s := newServerWithSmallLimits(t)
	const entry = "from: one, to: /etc/a"
	first := padded("first", smallSize)
	s.places(entry)
	s.overwrite("/etc/a", first)
	s.places(entry)

	s.displaceCopies("/etc/a", entry)
	s.hasSaved(first)
	if contentsBelow(s.home.Dir + "/saved")[padded("later 0", 70)] {
		t.Error("no copy is pruned")
	}
}

// A package may have installed the same content meanwhile, which nothing shows.
func TestOwnFileGetsACopyThatDisplacesNoEdit(t *testing.T) {
	s := newServerWithSmallLimits(t)
	entries := []string{"from: one, to: /etc/a"}
	for _, name := range []string{"b", "c", "d", "e"} {
		s.folder[name] = "content of " + name
		entries = append(entries, "from: "+name+", to: /etc/"+name)
	}
	s.places(append(slices.Clone(entries), "from: secret.tmpl, to: /etc/0")...)
	for _, edit := range []string{"first edit", "second edit"} {
		s.overwrite("/etc/a", edit)
		s.places(entries...)
	}

	s.places()
	s.places()
	s.hasSaved("content of b")
	s.hasSaved("second edit")
	if saved := contentsBelow(s.home.Dir + "/saved"); saved["swordfish"] || saved["content of e"] {
		t.Errorf("a secret has a copy, or the copies have no limit: %v", saved)
	}
}
