//go:build unix

package executor_test

import (
	"context"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/executor"
	"pace-node/internal/executor/largefiles"
	"pace-node/internal/format/messages"
)

// startsDatabase builds a program, and creates a database of two files.
const startsDatabase = "mkdir -p build data; echo $$ >build/shop; echo $$ >shop.bin; printf 16 >data/version; " +
	"test -e data/orders || printf old >data/orders"

func (m *machine) inBundle(attempt int, name string) string {
	return filepath.Join(m.home.Dir, strconv.Itoa(attempt), "bundle", name)
}

// serviceWrites writes a file in the folder of an attempt, until its change time differs from that of earlier writes.
func (m *machine) serviceWrites(attempt int, name, text string) {
	path := m.inBundle(attempt, name)
	var first largefiles.Stamp
	for {
		check(m.t, os.WriteFile(path, []byte(text), 0o600))
		stamp, err := largefiles.StampOf(path)
		check(m.t, err)
		if first.Changed == 0 {
			first = stamp
		} else if stamp.Changed != first.Changed {
			return
		}
	}
}

// wantSetAside checks all files that were ever set aside, and that status names their places.
func (m *machine) wantSetAside(status executor.Status, want files) {
	m.t.Helper()
	got := files{}
	places, _ := filepath.Glob(filepath.Join(m.home.Dir, "set-aside", "*"))
	for _, place := range places {
		check(m.t, fs.WalkDir(os.DirFS(place), ".", func(name string, entry fs.DirEntry, err error) error {
			if err == nil && !entry.IsDir() {
				text, _ := os.ReadFile(filepath.Join(place, name))
				got[name] += string(text)
			}
			return err
		}))
		if !strings.Contains(status.SideEffects.SetAside, place) {
			m.t.Errorf("%s is not among %q", place, status.SideEffects.SetAside)
		}
	}
	if !maps.Equal(got, want) || (len(want) == 0 && status.SideEffects.SetAside != "") {
		m.t.Fatalf("set aside %.60q at %q, want %.60q", got, status.SideEffects.SetAside, want)
	}
}

func (m *machine) failsTo(current int64, file []byte) executor.Status {
	m.t.Helper()
	check(m.t, m.start(file))
	return m.ends(online, messages.Failed, current)
}

func TestDataInABundlesFolderIsSetAside(t *testing.T) {
	next := func(m *machine) executor.Status { return m.applies(m.bundle(9, "next")) }
	remove := func(m *machine, names ...string) {
		for _, name := range names {
			check(m.t, os.RemoveAll(filepath.Join(m.home.Dir, name)))
		}
		m.reboot()
	}
	for name, between := range map[string]func(*machine){
		"next attempt": func(*machine) {},
		"revert":       func(m *machine) { m.failsTo(1, m.bundle(2, "bad", "touch built; false")) },
		"leave":        func(m *machine) { check(m.t, m.DeleteSecrets(m.t.Context())) },
		"lost state":   func(m *machine) { remove(m, "state.json", "journal") },
		"upgrade":      func(m *machine) { remove(m, "1/built.json") },
		"upgrade after a failure": func(m *machine) {
			m.failsTo(1, m.key.Bundle(m.t, fleet, 2, files{"apply": "", "ready": m.script("ready", "false")}))
			remove(m, "1/built.json")
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t, "")
			m.request.Secrets.Signed = []string{signSecret(t, m.key, fleet, "password", 1, "correct-horse")}
			m.applies(m.bundle(1, "v1", startsDatabase, `cp "$PACE_PROVISIONED/secrets/password" .env`, "echo done"))
			m.serviceWrites(1, "data/orders", "new")
			between(m)

			m.wantSetAside(next(m), files{"data/orders": "new", "data/version": "16"})
			if _, err := os.Stat(filepath.Join(m.home.Dir, "1")); err == nil {
				t.Error("the old folder stays")
			}
		})
	}
}

func TestWhatScriptsWriteIsNoData(t *testing.T) {
	m := newMachine(t, "")
	m.applies(m.key.Bundle(t, fleet, 1, files{
		"apply": m.script("apply", startsDatabase, "mkdir -p logs lib/__pycache__"),
		"check": m.script("check", "echo ok >>check.log; echo $$ >logs/check"),
		"facts": m.script("facts", "echo 1 >>facts.cache"),
	}))
	for range 2 {
		_, err := m.Check(t.Context())
		check(t, err)
		_, err = m.Facts(t.Context())
		check(t, err)
		m.reboot()
	}
	m.serviceWrites(1, "lib/__pycache__/shop.pyc", "compiled")

	bad := files{"apply": m.script("bad", "touch built; false"), "undo": m.script("undo", "touch undone")}
	m.wantSetAside(m.failsTo(1, m.key.Bundle(t, fleet, 2, bad)), nil)
	check(t, os.Remove(m.inBundle(1, "data/orders")))
	m.wantSetAside(m.applies(m.bundle(3, "v3")), nil)
}

func TestPushedFilesOfACopiedFolderAreNoData(t *testing.T) {
	m := newMachine(t, "")
	m.applies(m.key.Bundle(t, fleet, 1, files{"apply": m.script("apply"), "conf/shop": "same", "seed.db": "old"}))

	// A copy keeps each file's size and modification time, but not its change time.
	for name, text := range (files{"conf/shop": "same", "seed.db": "new"}) {
		before, err := os.Stat(m.inBundle(1, name))
		check(t, err)
		m.serviceWrites(1, name, text)
		check(t, os.Chtimes(m.inBundle(1, name), time.Time{}, before.ModTime()))
	}
	m.wantSetAside(m.applies(m.bundle(2, "v2")), files{"seed.db": "new"})
}

func TestDataIsKeptWheneverAServiceWritesIt(t *testing.T) { synctest.Test(t, testDataIsKept) }

func testDataIsKept(t *testing.T) {
	m := newMachine(t, "")
	var during map[string]string // the file that the service writes during a script
	m.options.Exec = func(_ context.Context, script string, _ []string, _ io.Writer) error {
		if name := during[filepath.Base(script)]; name != "" {
			return os.WriteFile(filepath.Join(filepath.Dir(script), name), []byte("new"), 0o600)
		}
		return nil
	}
	m.reboot()
	shop := files{"apply": "", "check": "", "shop.db": "old", "volume": "old", "shop.conf": ""}
	m.applies(m.key.Bundle(t, fleet, 1, shop))

	during = map[string]string{"check": "shop.db-wal"}
	_, err := m.Check(t.Context())
	check(t, err)

	// Some programs keep a file's size and modification time.
	before, err := os.Stat(m.inBundle(1, "volume"))
	check(t, err)
	m.serviceWrites(1, "volume", "new")
	check(t, os.Chtimes(m.inBundle(1, "volume"), time.Time{}, before.ModTime()))

	// The service of a failed attempt has worked too, and so has the one that the revert starts.
	during = map[string]string{"apply": "upload"}
	check(t, m.start(m.key.Bundle(t, fleet, 2, files{"apply": "", "check": ""})))
	worksAndFails := func(ctx context.Context, _ uint8) error {
		m.serviceWrites(2, "order", "soaked")
		during["check"] = "missing/file"
		return m.Abandon(ctx, "")
	}
	m.wantSetAside(m.ends(worksAndFails, messages.Failed, 1), files{"order": "soaked"})
	check(t, os.RemoveAll(filepath.Join(m.home.Dir, "set-aside")))

	m.wantSetAside(m.applies(m.bundle(3, "v3")),
		files{"shop.db": "old", "shop.db-wal": "new", "volume": "new", "upload": "new"})
}

func TestDataIsKeptIfAServiceWritesItOnlyDuringScripts(t *testing.T) {
	m := newMachine(t, "")
	// Each script makes the service write. The first check also waits for it to create its database.
	m.applies(m.key.Bundle(t, fleet, 1, files{
		"apply": m.script("apply", "mkdir -p data uploads; test -e data/orders || printf old >data/orders"),
		"check": m.script("check", "test ! -e data/version || printf later >data/orders; printf 16 >data/version"),
		"facts": m.script("facts", "printf new >uploads/photo"),
	}))
	_, err := m.Check(t.Context())
	check(t, err)
	_, err = m.Facts(t.Context())
	check(t, err)

	bad := files{"apply": m.script("bad", "mkdir redis; false"), "undo": m.script("undo", "printf saved >redis/dump")}
	m.wantSetAside(m.failsTo(1, m.key.Bundle(t, fleet, 2, bad)), files{"redis/dump": "saved"})
	check(t, os.RemoveAll(filepath.Join(m.home.Dir, "set-aside")))

	m.wantSetAside(m.applies(m.bundle(3, "v3")),
		files{"data/orders": "later", "data/version": "16", "uploads/photo": "new"})
}

func TestOnlyChangedLargeFilesAreSetAside(t *testing.T) {
	m := newMachine(t, "")
	m.applies(m.stages(m.videoPush(1, "v1", nil), len(video)))
	m.wantSetAside(m.applies(m.stages(m.videoPush(2, "v2", nil), 0)), nil)

	m.serviceWrites(2, "media/upload", "new")
	m.wantSetAside(m.applies(m.stages(m.videoPush(3, "v3", nil), 0)), files{"media/upload": "new"})
	m.lacks(m.videoPush(4, "v4", nil), 0)
	check(t, os.RemoveAll(filepath.Join(m.home.Dir, "set-aside")))

	// A revert gives the file its signed content back.
	m.serviceWrites(3, videoPath, "edited")
	m.wantSetAside(m.failsTo(3, m.stages(m.videoPush(4, "bad", nil, "false"), len(video))), files{"video": "edited"})
}

// The deb's purge keeps each file that has changed since the modification time of built.json.
func TestRecordIsOnlyOlderThanData(t *testing.T) {
	m := newMachine(t, "")
	isNewer := func(name string) bool {
		record, err := os.Stat(m.inBundle(2, "../built.json"))
		check(t, err)
		stamp, err := largefiles.StampOf(m.inBundle(2, name))
		check(t, err)
		return stamp.ChangedAt().After(record.ModTime())
	}
	m.applies(m.stages(m.videoPush(1, "v1", nil), len(video)))
	m.applies(m.stages(m.videoPush(2, "v2", nil, "echo $$ >built"), 0))
	m.failsTo(2, m.stages(m.videoPush(3, "bad", nil, "false"), 0))
	if isNewer("built") || isNewer(videoPath) {
		t.Error("a purge would keep a built or a large file")
	}

	m.serviceWrites(2, "order", "new")
	m.failsTo(2, m.stages(m.videoPush(4, "bad", nil, "false"), 0))
	if !isNewer("order") {
		t.Error("a purge would delete the data")
	}
}
