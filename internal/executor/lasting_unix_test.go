//go:build unix

package executor_test

// Package checkout tests the swap. This file tests when it happens.

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/executor"
	"pace-node/internal/executor/checkout"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
)

func (m *machine) inFolder(name string) string {
	return filepath.Join(m.home.Dir, "work", "bundle", name)
}

func (m *machine) folderHas(name, want string) {
	m.t.Helper()
	if got, err := os.ReadFile(m.inFolder(name)); string(got) != want {
		m.t.Fatalf("%s has %q, %v; want %q", name, got, err, want)
	}
}

func (m *machine) failsTo(current int64, file []byte) executor.Status {
	m.t.Helper()
	check(m.t, m.start(file))
	return m.ends(online, messages.Failed, current)
}

// seeing returns a script that traces word, the pushed file "version", and whether it finds ./data.
func (m *machine) seeing(word string, lines ...string) string {
	return m.script(word+`-$(cat version)$(test ! -e data || echo +data)`, lines...)
}

func TestAPushedDatabaseStopsEachAttemptUntilItHasAnotherName(t *testing.T) {
	m := newMachine(t, "")
	shop := files{"apply": m.script("shop"), "shop.db": "empty"}
	m.applies(m.key.Bundle(t, fleet, 1, shop))
	check(t, os.WriteFile(m.inFolder("shop.db"), []byte("orders"), 0o600))
	if status := m.failsTo(1, m.key.Bundle(t, fleet, 1, shop)); !strings.Contains(status.Error, m.inFolder("shop.db")) {
		t.Errorf("the error does not name the file: %q", status.Error)
	}
	m.ran("shop")

	const seed = "test -e shop.db || cp empty.db shop.db"
	m.failsTo(1, m.key.Bundle(t, fleet, 2, files{"apply": m.script("bad", seed, "false"), "empty.db": "empty"}))
	m.applies(m.key.Bundle(t, fleet, 3, files{"apply": m.script("renamed", seed), "empty.db": "empty"}))
	m.ran("bad shop renamed")
	m.folderHas("shop.db", "orders")

	m.failsTo(3, m.key.Bundle(t, fleet, 4, shop))
	check(t, os.Rename(m.inFolder("shop.db"), filepath.Join(t.TempDir(), "shop.db")))
	m.applies(m.key.Bundle(t, fleet, 4, shop))
}

func TestAnEditFailsItsOwnPushAndDoesNotBlockTheFix(t *testing.T) {
	for _, script := range []string{"apply", "undo"} {
		m := newMachine(t, "")
		bad := files{"apply": m.script("apply", "false"), "app.ini": "pushed"}
		bad[script] = m.script(script, "echo edit >app.ini")
		status := m.failsTo(0, m.key.Bundle(t, fleet, 1, bad))
		if status.SideEffects.Discarded != m.inFolder("app.ini") {
			t.Errorf("%s: the file is not named: %+v", script, status.SideEffects)
		}
		m.applies(m.key.Bundle(t, fleet, 2, files{"apply": m.script("fixed"), "app.ini": "pushed"}))
		m.folderHas("app.ini", "pushed")
	}
}

// failsAfterWriting fails the check of a first push, after a service has written to the pushed file shop.db.
// It returns what was set aside.
func (m *machine) failsAfterWriting(content string) string {
	m.t.Helper()
	shop := files{"apply": m.script("apply"), "check": m.script("check", "false"), "shop.db": ""}
	check(m.t, m.start(m.key.PushWith(m.t, signed.Header{Fleet: fleet, Serial: 1, CheckTimeout: 1}, shop).File))
	serviceWrites := func(context.Context, uint8) error {
		return os.WriteFile(m.inFolder("shop.db"), []byte(content), 0o600)
	}
	return m.ends(serviceWrites, messages.Failed, 0).SideEffects.SetAside
}

func TestWhatChangesAfterApplyOutlastsLaterFailures(t *testing.T) {
	m := newMachine(t, "")
	place := m.failsAfterWriting("orders")

	for serial := range int64(checkout.KeptFailures) {
		edits := files{"apply": m.script("edits", "echo edit >shop.db"), "shop.db": ""}
		m.failsTo(0, m.key.Bundle(t, fleet, 2+serial, edits))
	}
	if got, err := os.ReadFile(place); string(got) != "orders" {
		t.Errorf("the named file %q has %q, %v", place, got, err)
	}
}

func TestEachScriptSeesTheFilesOfItsOwnBundle(t *testing.T) {
	s := newServer(t)
	then := "from: version, to: /etc/version, then: 'echo then-$(cat " + s.inFolder("version") + ") >>" + s.trace + "'"
	s.folder = files{"version": "1", "apply": s.seeing("apply", "mkdir -p data"), "facts": s.seeing("facts")}
	s.places(then)
	s.ran("then-1 apply-1")

	s.folder = files{"version": "2", "apply": s.seeing("apply"), "ready": s.seeing("ready", "exit 75")}
	check(t, s.start(s.list(s.key, nil, then)))
	s.ends(online, messages.Deferred, 1)
	_, err := s.Facts(t.Context())
	check(t, err)
	s.ran("ready-2 facts-1+data")

	s.folder = files{"version": "3", "apply": s.seeing("apply", "false"), "undo": s.seeing("undo")}
	s.failsTo(1, s.list(s.key, nil, then))
	s.ran("then-3 apply-3+data then-1 undo-3+data apply-1+data")
}

func TestEachAttemptHasItsOwnScratchFolder(t *testing.T) {
	m := newMachine(t, "")
	noting := func(serial int64, name string, lines ...string) []byte {
		const notes = `$(ls "$PACE_SCRATCH")`
		apply := m.script(name+"-"+notes, append([]string{`touch "$PACE_SCRATCH/` + name + `"`}, lines...)...)
		return m.key.Bundle(t, fleet, serial, files{"apply": apply, "undo": m.script("undo-" + notes)})
	}
	m.applies(noting(1, "one"))
	m.failsTo(1, noting(2, "two", "false"))
	m.ran("one- two- undo-two one-one")

	m.applies(m.bundle(3, "three"))
	if notes, _ := filepath.Glob(filepath.Join(m.home.Dir, "*", "scratch", "*")); len(notes) > 0 {
		t.Errorf("%q have stayed", notes)
	}
}

// The scripts in testdata are those of commit 1a19f71e9. Here they are only pushed, because they change the system.
func TestUndoOfAnOldExampleFindsOnlyTheNoteOfItsOwnAttempt(t *testing.T) {
	for script, note := range map[string]string{"kernel-undo": "added", "upgrade-undo": "previous.tar"} {
		old, err := os.ReadFile(filepath.Join("testdata", script))
		check(t, err)
		m := newMachine(t, "")
		push := func(serial int64, example string, lines ...string) []byte {
			return m.key.Bundle(t, fleet, serial, files{"example/undo": example, "apply": m.script("apply", lines...),
				"undo": m.script("undo-$(cat example/" + note + ")")})
		}
		leave := func(text string) string { return "test -e done || printf " + text + " >example/" + note }

		m.applies(push(1, string(old), leave("one"), "touch done"))
		m.failsTo(1, push(2, string(old), "false"))
		m.ran("apply apply undo- apply")
		m.failsTo(1, push(3, string(old), "printf three >example/"+note, "false"))
		m.ran("apply undo-three apply")

		m.applies(push(4, "another script, whose file may be data"))
		m.folderHas("example/"+note, "three")
	}
}

func TestABundleWithoutScriptsLeavesOnlyDataInTheFolder(t *testing.T) {
	s := newServer(t)
	s.folder["apply"] = s.script("apply", "printf mine >data")
	s.places("from: one, to: /etc/one")
	delete(s.folder, "apply")
	s.places("from: one, to: /etc/one")
	if left, _ := filepath.Glob(s.inFolder("*")); len(left) != 1 {
		t.Errorf("the folder has %q", left)
	}
	s.folderHas("data", "mine")
}

func TestLargeFilesTakeTheirSpaceOnce(t *testing.T) {
	m := newMachine(t, "")
	m.applies(m.stages(m.videoPush(1, "one", nil), len(video)))
	last := m.applies(m.stages(m.videoPush(2, "two", nil), 0))
	own, err := os.Stat(m.pathIn(last, videoPath))
	check(t, err)
	lasting, err := os.Stat(m.inFolder(videoPath))
	if err != nil || !os.SameFile(own, lasting) {
		t.Errorf("the folder has a copy: %v", err)
	}
}

// filesWith returns the names of the executor's files that hold text.
func (m *machine) filesWith(text string) string {
	var names []string
	check(m.t, filepath.WalkDir(m.home.Dir, func(path string, _ fs.DirEntry, err error) error {
		if content, _ := os.ReadFile(path); strings.Contains(string(content), text) {
			names = append(names, filepath.Base(path))
		}
		return err
	}))
	slices.Sort(names)
	return strings.Join(names, " ")
}

func TestCopiesInScratchAndSetAsideGoWithTheirSecret(t *testing.T) {
	const secrets = `"$PACE_PROVISIONED"/secrets`
	ends := map[string]func(m *machine){
		"leave": func(m *machine) { check(t, m.DeleteSecrets(t.Context())) },
		"a removal that fails": func(m *machine) {
			m.request.Secrets = messages.SecretUpdate{Delete: []string{"db", "late"}}
			m.failsTo(1, m.bundle(4, "bad", "false"))
			if got := m.filesWith("stays here"); !strings.Contains(got, "mail.ini") {
				t.Errorf("the file with another secret is gone: %q", got)
			}
		},
	}
	for name, end := range ends {
		m := newMachine(t, "")
		m.request.Secrets.Signed = []string{
			signSecret(t, m.key, fleet, "db", 1, "swordfish"), signSecret(t, m.key, fleet, "mail", 1, "stays here"),
		}
		m.applies(m.bundle(1, "good", "test ! -e "+secrets+`/db || cp `+secrets+`/db "$PACE_SCRATCH/copy"`))

		// Only the failed attempt has the secret "late".
		m.request.Secrets.Signed = []string{signSecret(t, m.key, fleet, "late", 1, "late password")}
		edits := m.script("edits", "cat "+secrets+"/[dm]* >both.ini", "cat "+secrets+"/mail >mail.ini",
			"cat "+secrets+"/late >late.ini", "echo or''ders >shop.db")
		bad := files{"apply": edits, "both.ini": "", "mail.ini": "", "late.ini": "", "shop.db": ""}
		m.failsTo(1, m.key.Bundle(t, fleet, 2, bad))

		m.request.Secrets = messages.SecretUpdate{Delete: []string{"unrelated"}}
		m.failsTo(1, m.bundle(3, "bad", "false"))
		if got := m.filesWith("swordfish") + " " + m.filesWith("late password"); got != "both.ini copy db late.ini" {
			t.Fatalf("%s: before, the secrets are in %q", name, got)
		}

		end(m)
		if got := m.filesWith("swordfish") + m.filesWith("late password"); got != "" {
			t.Errorf("%s: the secrets are still in %q", name, got)
		}
		if got := m.filesWith("orders"); got != "shop.db" {
			t.Errorf("%s: the data without a secret is in %q", name, got)
		}
	}
}

func TestDataThatWasSetAsideWithASecretIsNamed(t *testing.T) {
	s := newServer(t)
	place := s.failsAfterWriting("orders swordfish")
	check(t, os.WriteFile(filepath.Join(filepath.Dir(place), "shop.ini"), []byte("no secret"), 0o600))
	s.request.Secrets.Signed = []string{signSecret(t, s.key, fleet, "password", 1, "swordfish")}
	s.applies(s.bundle(2, "with"))

	s.request.Secrets = messages.SecretUpdate{Delete: []string{"password"}}
	s.applies(s.bundle(3, "without"))
	s.hasRemains("orders swordfish")
	check(t, os.Remove(place))
	s.hasRemains()
}
