//go:build unix

package executor_test

// This file takes back files that somebody else has changed: a user to whom an entry gave access, or a package.

import (
	"io"
	"os"
	"strings"
	"testing"
)

// overwrite changes a file in place, as a user can who may write to the file but not to its folder.
func (s *server) overwrite(path, content string) {
	check(s.t, os.WriteFile(s.root+path, []byte(content), 0))
}

// grants are the ways in which an entry lets alice write to a file.
var grants = map[string]struct{ keys, writer string }{
	"owner": {"owner: '54321'", "user 54321"},
	"group": {"owner: ':54321', mode: '0660'", "group 54321"},
	"mode":  {"mode: '0777'", "every user"},
}

func TestOriginalReturnsOverTheEditOfAUserWhoWasGivenAccess(t *testing.T) {
	for name, grant := range grants {
		// With the original's content, her file looks as if it had been taken back already.
		for _, edit := range []string{"her line", "original"} {
			t.Run(name+"/"+edit, func(t *testing.T) {
				s := newServerWithAlice(t)
				s.create("/etc/a", "original", 0, 0o660)
				s.places("from: one, to: /etc/a, " + grant.keys)
				s.overwrite("/etc/a", edit)
				hers, err := os.Open(s.root + "/etc/a")
				check(t, err)
				defer hers.Close()

				status := s.places()
				if got := readHolding(s.root + "/etc/a"); got != (holding{content: "original", mode: 0o660}) {
					t.Fatalf("the path holds %v", got)
				}
				s.hasSaved(edit)
				if status.SideEffects.Discarded != "/etc/a" {
					t.Errorf("got %+v", status.SideEffects)
				}

				s.places("from: secret.tmpl, to: /etc/a")
				s.hasAccess("/etc/a", 0, 0o600)
				if read, _ := io.ReadAll(hers); string(read) != edit {
					t.Errorf("her open file has %q", read)
				}
			})
		}
	}
}

func TestEditGoesEvenIfTheUserCouldAlreadyWriteToTheOriginal(t *testing.T) {
	s := newServerWithAlice(t)
	s.create("/alice/keys", "original", aliceID, 0o600)
	s.places("from: one, to: /alice/keys, owner: '54321'")
	s.overwrite("/alice/keys", "her line")
	s.places()
	s.has("/alice/keys", "original")
	s.hasSaved("her line")
}

func TestAccessThatStaysIsNamedAndNeverInherited(t *testing.T) {
	for name, grant := range grants {
		t.Run(name, func(t *testing.T) {
			s := newServerWithAlice(t)
			s.create("/etc/kept", "original", 0, 0o640)
			s.create("/etc/old", "original", 0, 0o640)
			s.places("from: one, to: /etc/old, "+grant.keys, "from: one, to: /etc/kept, keep: true, "+grant.keys)
			s.ageOriginals()
			s.overwrite("/etc/old", "her line")
			hers := readHolding(s.root + "/etc/old")

			if left := s.places().SideEffects.Left; strings.Count(left, grant.writer) != 2 {
				t.Errorf("the result does not say who can write: %q", left)
			}
			for range 2 {
				s.places("from: secret.tmpl, to: /etc/old, mode: '0640'", "from: two, to: /etc/kept")
				for _, path := range []string{"/etc/old", "/etc/kept"} {
					if got := readHolding(s.root + path); got.uid != 0 || got.gid != 0 || got.mode != 0o640 {
						t.Fatalf("%s holds %v", path, got)
					}
				}

				// Her content never gets root's ownership.
				restored := s.places().SideEffects.Restored
				if got := readHolding(s.root + "/etc/old"); got != hers || !strings.Contains(restored, grant.writer) {
					t.Fatalf("the path holds %v, and the result says %q", got, restored)
				}
			}
		})
	}
}

func TestResultNamesAFileThatAnInstallerHasChangedMeanwhile(t *testing.T) {
	for name, test := range map[string]struct{ original, entry string }{
		"a hotfix":               {"version 1", "from: one"},
		"a copy of the original": {"one", "from: one"},
		"an absent file":         {"version 1", "absent: true"},
		"an added file":          {"", "from: one"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newServer(t)
			if test.original != "" {
				s.create("/etc/tool", test.original, os.Geteuid(), 0o755)
			}
			s.create("/etc/control", "version 1", os.Geteuid(), 0o755)
			entries := []string{test.entry + ", to: /etc/tool", "from: one, to: /etc/control"}
			s.places(entries...)
			s.create("/etc/tool", "version 2", os.Geteuid(), 0o755)
			s.places(entries...)

			if status := s.places(); status.SideEffects.Discarded != "/etc/tool" {
				t.Errorf("got %+v", status.SideEffects)
			}
			s.has("/etc/tool", test.original)
			s.hasSaved("version 2")
		})
	}
}

func TestPrivateFileOfADaemonStaysPrivateWhenItIsListedAgain(t *testing.T) {
	s := newServerWithAlice(t)
	s.places("from: one, to: /etc/a, owner: '54321', mode: '0600', keep: true")
	s.overwrite("/etc/a", "data")
	s.places()
	s.places("from: two, to: /etc/a")
	s.hasAccess("/etc/a", 0, 0o600)
}

func TestEditedFileLosesTheReadersThatItsEntryGave(t *testing.T) {
	for keys, want := range map[string]holding{
		"mode: '0644'":             {content: "edit", mode: 0o640},
		"mode: '4755'":             {content: "edit", mode: 0o640},
		"owner: ':54321'":          {content: "edit", mode: 0o640},
		"mode: '0600'":             {content: "edit", mode: 0o600},
		"mode: '0750'":             {content: "edit", mode: 0o750},
		"mode: '0644', keep: true": {content: "edit", mode: 0o644},
	} {
		t.Run(keys, func(t *testing.T) {
			s := newServerWithAlice(t)
			s.create("/etc/a", "original", 0, 0o640)
			s.places("from: one, to: /etc/a, " + keys)
			s.overwrite("/etc/a", "edit")
			s.ageOriginals()

			s.rollsBack()
			if got := readHolding(s.root + "/etc/a"); got != want {
				t.Errorf("the path holds %v", got)
			}
			s.places("from: two, to: /etc/a")
			s.hasAccess("/etc/a", 0, want.mode)
		})
	}
}

func TestAliceCannotHaveAnotherFileMadePrivate(t *testing.T) {
	s := newServerWithAlice(t)
	s.create("/etc/passwd", "users", 0, 0o644)
	s.create("/alice/link", "original", 0, 0o600)
	s.create("/alice/control", "original", 0, 0o600)
	s.places("from: one, to: /alice/link, mode: '0644'", "from: one, to: /alice/control, mode: '0644'")
	s.ageOriginals()
	s.overwrite("/alice/control", "edit")
	check(t, os.Remove(s.root+"/alice/link"))
	check(t, os.Link(s.root+"/etc/passwd", s.root+"/alice/link"))

	if status := s.places(); status.Drift != "/alice/control, /alice/link" {
		t.Errorf("got %+v", status)
	}
	s.hasAccess("/etc/passwd", 0, 0o644)
	s.hasAccess("/alice/control", 0, 0o600)
}
