//go:build e2e && nightly

package powercut

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"pace-node/test/bundletest"
	"pace-node/test/lab"
)

const (
	lastingFolder = "state/bundle/work/bundle/"
	libraryFiles  = 200 // so that a swap takes long enough for a cut
)

// version returns the files of a bundle. From one to the next, a file is dropped, and a file and a folder trade names.
// Its apply adds a line to a service's data if it sees a file of another version, and fails for a bad version.
func version(number int, isBad bool) map[string]string {
	text := strings.Repeat(fmt.Sprintln("version", number), 1000)
	files := map[string]string{
		fmt.Sprint("only-", number):           text,
		fmt.Sprint("kind-", number%2):         text,
		fmt.Sprint("kind-", 1-number%2, "/a"): text,

		"apply": fmt.Sprintf(`#!/bin/sh
mkdir -p data; [ -e data/orders ] || echo orders >data/orders
! grep -rqvx 'version %d' lib only-* kind-* || echo mixed >>data/orders
touch ../../../../applied-%[1]d; sync data/orders data .
%t
`, number, !isBad),
	}
	for i := range libraryFiles {
		files[libraryFile(i)] = text
	}
	return files
}

func libraryFile(i int) string { return fmt.Sprintf("lib/%03d", i) }

// lastingFiles returns the content of each file in the lasting folder.
func (d *disk) lastingFiles() map[string]string {
	files := map[string]string{}
	_ = fs.WalkDir(os.DirFS(d.path(lastingFolder)), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			content, _ := os.ReadFile(d.path(lastingFolder + name)) // A swap may be at work.
			files[name] = string(content)
		}
		return nil
	})
	return files
}

// cutPowerWhen does not use lab.Until, which pauses for longer than a swap takes.
func (m *machine) cutPowerWhen(isDue func() bool) {
	for deadline := time.Now().Add(lab.Timeout); !isDue(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			m.disk.t.Fatal("timeout waiting for the moment to cut")
		}
	}
	m.Kill()

	// Any program's fsync saves all renames so far, but not the content of the renamed files.
	m.Host.Run("sh", "-ec", `echo >>"$0"; sync "$0"`, m.disk.dir+"/other-program")
	m.disk.cutPower()
}

// The cuts come while the lasting folder gets the files of a push, and while a revert brings the last good ones back.
func TestCutDuringASwap(t *testing.T) {
	t.Parallel()
	f := newFleet(t)
	m := f.voter
	m.Start().Commit()
	m.Run("trust", f.key.File+".pub")

	good, interrupted := version(0, false), map[bool]int{}
	site := func(files map[string]string) string {
		dir := bundletest.Folder(t, files)
		m.Host.Run("chmod", "-R", "755", dir)
		return dir
	}
	m.Run("push", site(good), "--soak=0", "--yes", "--key="+f.key.File)

	for i, round := range []struct {
		isBad bool
		after int // the cut follows the swap of this file
	}{{false, 0}, {false, 60}, {true, 0}, {false, 120}, {true, 60}, {false, 20}} {
		next := version(i+1, round.isBad)
		earlier := good
		if !round.isBad {
			good = next
		}
		push := f.signed("push", site(next), "--soak=0")
		pushing := startProcess(t, m.Host, push)
		name := libraryFile(round.after)
		m.cutPowerWhen(func() bool {
			_, err := os.Stat(m.disk.path(fmt.Sprint("applied-", i+1)))
			return (!round.isBad || err == nil) && m.disk.read(lastingFolder+name) == good[name]
		})
		push.Process.Kill()
		<-pushing.exited

		for name, content := range m.disk.lastingFiles() {
			isWhole := content != "" && (content == earlier[name] || content == next[name])
			if !isWhole && name != "data/orders" && !strings.Contains(name, ".pace-node-") {
				t.Fatalf("round %d: the cut has torn %s (%d bytes)", i, name, len(content))
			}
		}
		if begun, _ := fs.Glob(os.DirFS(m.disk.path(".")), "state/bundle/work/*.begun"); len(begun) > 0 {
			interrupted[round.isBad]++
		}

		m.Start()
		want := maps.Clone(good)
		want["data/orders"] = "orders\n"
		lab.Until(t, fmt.Sprint("round ", i, " ends with the good files and the data"), func() (bool, any) {
			got, status := m.disk.lastingFiles(), f.state().Members[0].Configuration
			hasEnded := status == "up to date" && !round.isBad || status == "failed" && round.isBad
			return hasEnded && maps.Equal(got, want), fmt.Sprint(status, len(got), got["data/orders"])
		})
	}

	if _, err := os.Stat(m.disk.path("state/bundle/set-aside")); err == nil {
		t.Error("a pushed file was taken for data")
	}
	t.Logf("%d cuts have interrupted a push's swap, and %d a revert's", interrupted[false], interrupted[true])
	if len(interrupted) == 0 {
		t.Error("no cut has interrupted a swap")
	}
}
