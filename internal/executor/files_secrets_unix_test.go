//go:build unix

package executor_test

// This file checks that no file brings back a secret that has left the machine.

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/executor"
	"pace-node/internal/executor/secrets"
	"pace-node/internal/format/messages"
)

// moveTo makes the machine a member of another fleet, whose secret "password" has its name as the value.
func (s *server) moveTo(other string) {
	check(s.t, secrets.DeleteAll(s.home))
	s.alsoTrustsIn(other)
	s.request = executor.Request{Fleet: other, Machine: birch.Machine}
	s.request.Secrets.Signed = []string{signSecret(s.t, s.key, other, "password", 1, other)}
}

func TestSecretOfAnEarlierFleetNeverComesBack(t *testing.T) {
	const secret, edited = "from: secret.tmpl, to: /etc/a", "# an edit\nP=swordfish # another"
	for name, test := range map[string]struct {
		before func(*server)
		entry  string
		want   string
	}{
		"another secret": {func(*server) {}, secret, ""},
		"a plain file":   {func(*server) {}, "from: one, to: /etc/a", ""},
		"absent":         {func(*server) {}, "absent: true, to: /etc/a", ""},
		"it was kept":    {func(s *server) { s.places(secret + ", keep: true"); s.places(); s.places() }, secret, ""},
		"a fleet between": {
			func(s *server) { s.moveTo("between"); s.places("from: one, to: /etc/b") }, secret, "",
		},
		"it was edited": {func(s *server) { s.overwrite("/etc/a", edited) }, secret, ""},
		"it was kept and edited": {func(s *server) {
			s.places(secret + ", keep: true")
			s.places()
			s.places()
			s.overwrite("/etc/a", edited)
		}, secret, ""},
		"control": {func(s *server) { s.overwrite("/etc/a", "made by hand") }, secret, "made by hand"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, reverts := range []bool{false, true} {
				s := newServer(t)
				s.places(secret)
				test.before(s)
				s.moveTo("next")

				if reverts {
					s.reverts(0, test.entry)
				} else {
					s.places(test.entry)
					s.places()
				}
				s.has("/etc/a", test.want)
				if strings.Contains(name, "edited") {
					s.hasSaved(edited)
				}
				if mode := readHolding(s.home.Dir + "/placed-files.json").mode; mode != 0o600 {
					t.Errorf("the digests are in a file with the mode %v", mode)
				}

				s.moveTo("last")
				if all := contentsBelow(s.home.Dir); all["swordfish"] || all[edited] {
					t.Error("a copy of the secret outlasts the fleet")
				}
			}
		})
	}
}

// Nothing shows whether such a file has the encoded secret, or is somebody's own work.
func TestFileThatMayHaveAnEarlierSecretKeepsItsCopy(t *testing.T) {
	s := newServer(t)
	s.folder["encoded.tmpl"] = `{{ secret "password" | printf "%x" }}`
	s.places("from: encoded.tmpl, to: /etc/a")
	s.overwrite("/etc/a", "edited")
	s.moveTo("next")
	s.places("from: one, to: /etc/a")
	s.places()
	s.has("/etc/a", "")

	s.moveTo("last")
	s.hasSaved("edited")
}

func TestRevertWritesNoRemovedSecretBack(t *testing.T) {
	for _, savesNames := range []bool{true, false} {
		s := newServer(t)
		token := signSecret(t, s.key, fleet, "token", 1, "token-1")
		s.request.Secrets.Signed = append(s.request.Secrets.Signed, token)
		s.folder["token.tmpl"] = `{{ secret "token" }}`
		s.folder["same"] = "swordfish"
		s.places("from: secret.tmpl, to: /etc/dropped", "from: secret.tmpl, to: /etc/replaced",
			"from: secret.tmpl, to: /etc/opened", "from: token.tmpl, to: /etc/control")
		if !savesNames { // as in the stored data of the first release
			path := s.home.Dir + "/1/files.json"
			saved := strings.ReplaceAll(readHolding(path).content, `"secrets":`, `"unknown":`)
			check(t, os.WriteFile(path, []byte(saved), 0))
		}

		// The second attempt has a new secret of that name, which does not make the removed value valid again.
		again := signSecret(t, s.key, fleet, "password", 2, "new value")
		for _, update := range []messages.SecretUpdate{{Delete: []string{"password"}}, {Signed: []string{again}}} {
			s.request.Secrets = update
			status := s.reverts(1, "from: one, to: /etc/replaced", "from: same, to: /etc/opened, mode: '0644'")
			if status.Unreverted != "/etc/dropped, /etc/replaced" || !status.Reverted {
				t.Errorf("got %+v", status)
			}
			s.has("/etc/dropped", "")
			s.has("/etc/replaced", "one")
			s.has("/etc/control", "token-1")
			s.hasAccess("/etc/opened", os.Geteuid(), 0o600)
		}
		if contentsBelow(s.home.Dir + "/1/rendered-secrets")["swordfish"] {
			t.Error("the executor keeps a file with the removed secret")
		}
	}
}

func TestSavedEditsGoWithTheirSecret(t *testing.T) {
	const control = "from: token.tmpl, to: /etc/control"
	for _, savesNames := range []bool{true, false} {
		s := newServer(t)
		s.request.Secrets.Signed = append(s.request.Secrets.Signed, signSecret(t, s.key, fleet, "token", 1, "token-1"))
		s.folder["token.tmpl"] = `{{ secret "token" }}`
		s.places("from: secret.tmpl, to: /etc/dropped", "from: secret.tmpl, to: /etc/replaced", control)
		edits := map[string]string{"dropped": "swordfish # a", "replaced": "c3dvcmRmaXNo", "control": "token-1 # b"}
		for name, edit := range edits {
			s.overwrite("/etc/"+name, edit)
		}
		s.places("from: one, to: /etc/replaced", control)
		if !savesNames { // as in the stored data of the first release
			path := s.home.Dir + "/placed-files.json"
			saved := strings.ReplaceAll(readHolding(path).content, `"copy_secrets":`, `"unknown":`)
			check(t, os.WriteFile(path, []byte(saved), 0))
		}

		s.request.Secrets = messages.SecretUpdate{Delete: []string{"password"}, Signed: s.request.Secrets.Signed[1:]}
		s.places(control)
		copies := contentsBelow(s.home.Dir + "/saved")
		for name, edit := range edits {
			if stays := name == "control" && savesNames; copies[edit] != stays {
				t.Errorf("the copy of /etc/%s must stay: %v", name, stays)
			}
		}
	}
}

func TestEditThatIsSavedAfterItsSecretHasGoneIsDeleted(t *testing.T) {
	const edit, deletedCopy = "swordfish # an edit", "deleted the saved copy of /etc/a"
	for name, attempt := range map[string]func(*server) executor.Status{
		"dropped":  func(s *server) executor.Status { return s.places() },
		"replaced": func(s *server) executor.Status { return s.places("from: one, to: /etc/a") },
		"reverted": func(s *server) executor.Status { return s.reverts(s.serial, "from: one, to: /etc/a") },
	} {
		t.Run(name, func(t *testing.T) {
			s := newServer(t)
			s.places("from: secret.tmpl, to: /etc/a")
			s.overwrite("/etc/a", edit)
			s.request.Secrets = messages.SecretUpdate{Delete: []string{"password"}}
			output := attempt(s).Output
			if contentsBelow(s.home.Dir + "/saved")[edit] {
				t.Error("the saved edit has stayed")
			}
			if !strings.Contains(output, deletedCopy) {
				t.Errorf("the output promises a copy that is gone: %q", output)
			}
			s.hasRemains()
		})
	}

	t.Run("control", func(t *testing.T) {
		s := newServer(t)
		s.places("from: secret.tmpl, to: /etc/a")
		s.overwrite("/etc/a", edit)
		if output := s.places().Output; strings.Contains(output, deletedCopy) {
			t.Errorf("got %q", output)
		}
		s.hasSaved(edit)
	})
}

// hasRemains checks the contents of the files that the machine names for its deleted password, and returns them.
func (s *server) hasRemains(want ...string) (paths []string) {
	s.t.Helper()
	paths, err := s.Remains(s.t.Context(), "password")
	check(s.t, err)

	var got []string
	for i, path := range paths {
		if strings.HasPrefix(path, "/etc/") {
			paths[i] = s.root + path
		}
		got = append(got, readHolding(paths[i]).content)
	}
	if !slices.Equal(got, want) {
		s.t.Errorf("named %q, which hold %q; want %q", paths, got, want)
	}
	return paths
}

func TestFilesThatKeepADeletedSecretAreNamed(t *testing.T) {
	const secret, plain = "from: secret.tmpl, to: /etc/a", "from: one, to: /etc/a"
	large := strings.Repeat("#", 500) + " swordfish"
	withOriginal := func(content string) func(*server) {
		return func(s *server) {
			s.create("/etc/a", content, os.Geteuid(), 0o600)
			s.places(secret)
			s.places(plain)
		}
	}

	for name, test := range map[string]struct {
		before func(*server)
		want   []string
	}{
		"original":           {withOriginal("P=swordfish"), []string{"P=swordfish"}},
		"original set aside": {withOriginal(large), []string{large}},
		"other original":     {withOriginal("P=trout"), nil},
		"edit set aside":     {func(s *server) { s.places(secret); s.overwrite("/etc/a", large) }, []string{large}},
		"replaced":           {func(s *server) { s.places(secret) }, nil},
		"kept": {func(s *server) {
			s.places("from: secret.tmpl, to: /etc/b, keep: true")
			s.places()
			s.places()
		}, []string{"swordfish"}},
		"joined again": {func(s *server) {
			s.rejoin(map[string]string{"role": "db"})
			s.places("from: secret.tmpl, to: /etc/b")
			check(s.t, s.DeleteSecrets(s.t.Context()))
			s.rejoin(nil)
		}, []string{"swordfish"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newServer(t)
			s.options.CopyLimits = smallLimits
			s.reboot()
			test.before(s)

			s.request.Secrets = messages.SecretUpdate{Delete: []string{"password"}}
			for range 2 {
				s.places(plain)
				s.hasRemains(test.want...)
			}

			// The advice is to delete them. The entry can still go afterwards.
			for _, path := range s.hasRemains(test.want...) {
				check(t, os.Remove(path))
			}
			s.places()
			s.hasRemains()
		})
	}
}

func TestDeletedCommandThatOpenedASecretLeavesNoDrift(t *testing.T) {
	const entry = "from: secret.tmpl, to: /etc/a"
	s := newServer(t)
	s.places(entry + ", then: chmod 644 " + s.root + "/etc/a")
	s.hasAccess("/etc/a", os.Geteuid(), 0o644) // control

	s.places(entry)
	s.hasAccess("/etc/a", os.Geteuid(), 0o600)
	s.hasDrift("")
}

func TestCommandThatOpenedASecretRunsWhenItReturns(t *testing.T) {
	const entry = "from: secret.tmpl, to: /etc/a"
	for name, undo := range map[string]func(s *server, opens, next string){
		"a revert":   func(s *server, _, next string) { s.reverts(1, next) },
		"a rollback": func(s *server, opens, next string) { s.places(next); s.rollsBack(opens) },
		"a push":     func(s *server, opens, next string) { s.places(next); s.places(next); s.places(opens) },
	} {
		t.Run(name, func(t *testing.T) {
			for _, next := range []string{entry, entry + ", then: 'true'"} {
				s := newServer(t)
				opens := entry + ", then: chmod 644 " + s.root + "/etc/a"
				s.places(opens)

				undo(s, opens, next)
				s.hasAccess("/etc/a", os.Geteuid(), 0o644)

				s.places(next)
				s.hasAccess("/etc/a", os.Geteuid(), 0o600)
				s.hasDrift("")
			}
		})
	}
}

func TestReturningCommandOpensNoSecretInAFailedPush(t *testing.T) {
	const entry = "from: secret.tmpl, to: /etc/a"
	s := newServer(t)
	opens := entry + ", then: chmod 644 " + s.root + "/etc/a"
	s.places(opens)
	s.places(entry)

	// In the second push, an earlier command fails, so the returning one is still due in the revert.
	for _, entries := range [][]string{{opens}, {"from: one, to: /etc/b, then: 'false'", opens}} {
		s.reverts(2, entries...)
		s.hasAccess("/etc/a", os.Geteuid(), 0o600)
		s.hasDrift("")
	}
}

// The failpoint stands in for a file system that gives each new file the same mode, as FAT does.
func TestSecretIsNotWrittenWhereItsModeDoesNotHold(t *testing.T) {
	for _, test := range []struct {
		keys     string
		given    os.FileMode
		isPlaced bool
	}{
		{"", 0o755, false}, {"", 0o640, false}, {"", 0o700, true}, {", mode: '0644'", 0o755, true},
	} {
		s := newServer(t)
		var reader *os.File
		s.at("test access", func() {
			temporaries, _ := filepath.Glob(s.root + "/etc/.pace-node.*")
			check(t, os.Chmod(temporaries[0], test.given))
			reader, _ = os.Open(temporaries[0])
		})
		check(t, s.start(s.list(s.key, nil, "from: secret.tmpl, to: /etc/a"+test.keys)))
		status, err := s.Finish(t.Context(), online, func(executor.Status) {})
		check(t, err)

		read, _ := io.ReadAll(reader)
		reader.Close()
		if (status.Phase == messages.Applied) != test.isPlaced || (len(read) > 0) != test.isPlaced {
			t.Errorf("%+v: a reader gets %q, and the status is %+v", test, read, status)
		}
	}
}

func TestErrorHasNoDigestOfASecret(t *testing.T) {
	s := newServer(t)
	s.at("save ledger", func() {
		rendered, _ := filepath.Glob(s.home.Dir + "/*/rendered-secrets/*")
		check(t, os.WriteFile(rendered[0], []byte("damaged"), 0))
	})
	check(t, s.start(s.list(s.key, nil, "from: secret.tmpl, to: /etc/a")))

	digest := fmt.Sprintf("%.8x", sha256.Sum256([]byte("swordfish")))
	if status := s.ends(online, messages.Failed, 0); strings.Contains(status.Failure(), digest) {
		t.Errorf("every machine can test guesses against: %s", status.Failure())
	}
}
