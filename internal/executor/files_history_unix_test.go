//go:build unix

package executor_test

// These histories of files are too rare for files_random_unix_test.go, or need what that lacks.

import (
	"context"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"pace-node/internal/executor"
	"pace-node/internal/format/messages"
)

// at calls f the first time that the machine reaches a failpoint.
func (s *server) at(failpoint string, f func()) {
	s.options.Failpoint = func(name string) {
		if name == failpoint && f != nil {
			once := f
			f = nil
			once()
		}
	}
	s.reboot()
}

func (s *server) hasSaved(content string) {
	s.t.Helper()
	copies, _ := filepath.Glob(s.home.Dir + "/saved/*")
	for _, path := range copies {
		if saved, _ := os.ReadFile(path); string(saved) == content {
			return
		}
	}
	s.t.Fatalf("%q is not saved", content)
}

func TestDroppedFileStaysForgottenAfterPushesWithoutAList(t *testing.T) {
	s := newServer(t)
	s.places("from: one, to: /etc/a")
	for range 2 {
		s.serial++
		s.applies(s.bundle(s.serial, "script"))
	}

	s.reverts(s.serial, "from: two, to: /etc/a")
	s.has("/etc/a", "")
}

func TestEditAfterACrashIsNoOriginal(t *testing.T) {
	s := newServer(t)
	s.create("/etc/a", "original", os.Geteuid(), 0o644)
	ctx, crashed := context.WithCancel(t.Context())
	s.at("flush", func() {
		crashed()
		runtime.Goexit()
	})
	check(t, s.start(s.list(s.key, nil, "from: one, to: /etc/a")))
	<-ctx.Done()

	s.create("/etc/a", "edit", os.Geteuid(), 0o644)
	s.reboot()
	s.ends(online, messages.Applied, s.serial)
	s.hasSaved("edit")
	s.places()
	s.has("/etc/a", "original")
}

func TestEditWhileEarlierFilesAreWrittenIsSaved(t *testing.T) {
	s := newServer(t)
	s.at("rename", func() { check(t, os.WriteFile(s.root+"/etc/b", []byte("late"), 0o644)) })
	s.places("from: one, to: /etc/a", "from: two, to: /etc/b")
	s.has("/etc/b", "two")
	s.hasSaved("late")
}

func TestRevertNamesAFileWhoseOriginalWasTooLargeToSave(t *testing.T) {
	s := newServer(t)
	s.create("/etc/image", "", os.Geteuid(), 0o644)
	check(t, os.Truncate(s.root+"/etc/image", 300<<20))
	image := s.stat(s.root + "/etc/image").Ino
	status := s.reverts(0, "from: one, to: /etc/image")
	if place := status.SideEffects.SetAside; place == "" || s.stat(place).Ino != image {
		t.Errorf("the original is not set aside: %+v", status.SideEffects)
	}
	if !strings.Contains(status.Failure(), "/etc/image") {
		t.Fatalf("the status hides the file: %s", status.Failure())
	}
}

func TestCommandDoesNotRunIfItsFileWasNeverWritten(t *testing.T) {
	s := newServer(t)
	s.places("from: one, to: /etc/a" + s.then("restart"))
	s.ran("restart")
	s.reverts(s.serial, "from: two, to: /etc/a"+s.then("restart"), "from: two, to: /etc/b, owner: no-such-user")
	s.ran("")
}

func TestFilesOfAnotherFleetStay(t *testing.T) {
	s := newServer(t)
	s.places("from: one, to: /etc/a")
	s.request = executor.Request{Fleet: "other", Machine: birch.Machine}
	s.applies(s.key.Bundle(t, "other", 9, files{"apply": s.script("apply")}))
	s.has("/etc/a", "one")
}

// On Windows, the obstacle is a running service, which before-files stops.
func TestRevertTriesAgainAfterThePreviousBeforeFiles(t *testing.T) {
	s := newServer(t)
	path := s.root + "/etc/a"
	s.folder["before-files"] = "#!/bin/sh\nrmdir " + path + " || true\n"
	s.places("from: one, to: /etc/a")

	s.folder["apply"] = "#!/bin/sh\nrm " + path + "; mkdir " + path + "; exit 1\n"
	check(t, s.start(s.list(s.key, nil, "from: two, to: /etc/a")))
	s.ends(online, messages.Failed, 1)
	s.has("/etc/a", "one")
}

func TestRevertOnAFullDiskRunsItsCommandsOnceThereIsRoom(t *testing.T) {
	s := newServer(t)
	s.places("from: one, to: /etc/a" + s.then("web"))

	// No file can replace a folder, and no folder a file. So the ledger and the commands cannot be written until undo.
	saved, commands := s.home.Dir+"/placed-files.json", s.home.Dir+"/then"
	s.options.Failpoint = func(name string) {
		if info, err := os.Stat(commands); name == "save ledger" && err == nil && !info.IsDir() {
			os.Rename(saved, saved+".old")
			os.MkdirAll(saved+"/full", 0o700)
		}
	}
	s.reboot()
	s.folder["apply"] = s.script("apply", "touch "+commands, "false")
	s.folder["undo"] = s.script("undo", "rm -r "+commands+" "+saved, "mv "+saved+".old "+saved)

	check(t, s.start(s.list(s.key, nil, "from: two, to: /etc/a"+s.then("both"))))
	s.ends(online, messages.Failed, 1)
	s.ran("web both apply undo both web")
}
