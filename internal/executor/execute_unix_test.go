//go:build unix

package executor_test

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"pace-node/internal/format/messages"
)

// pausePoint returns a line for a script, and a function that restarts the node while the script waits at that line.
func (m *machine) pausePoint() (line string, restart func()) {
	reached := filepath.Join(m.t.TempDir(), "reached")
	proceed := reached + "-proceed"
	check(m.t, syscall.Mkfifo(reached, 0o600))
	check(m.t, syscall.Mkfifo(proceed, 0o600))

	return ": >" + reached + "; cat " + proceed, func() {
		_, err := os.ReadFile(reached)
		check(m.t, err)
		m.reboot()
		_, err = m.Status(m.t.Context())
		check(m.t, err)
		check(m.t, os.WriteFile(proceed, nil, 0o600))
	}
}

func TestScriptsOutliveTheNode(t *testing.T) {
	m := newMachine(t, "")
	pause, restart := m.pausePoint()

	check(t, m.start(m.bundle(1, "good", pause, pause, pause, "echo survived")))
	for range 3 {
		restart()
	}
	if status := m.ends(online, messages.Applied, 1); status.Output != "survived\n" {
		t.Errorf("output %q", status.Output)
	}
	m.ran("good")

	// The failing apply restarts the node once, and the previous one three times.
	check(t, m.start(m.bundle(2, "bad", pause, "exit 7")))
	for range 4 {
		restart()
	}
	if status := m.ends(online, messages.Failed, 1); !strings.Contains(status.Error, "status 7") {
		t.Errorf("error %q", status.Error)
	}
	m.ran("bad undo-bad good")
}

func TestNextNodeKillsAHangingScript(t *testing.T) {
	m := newMachine(t, "")
	fifo := filepath.Join(t.TempDir(), "fifo")
	check(t, syscall.Mkfifo(fifo, 0o600))
	check(t, m.start(m.bundle(1, "hang", "sleep 3600 >"+fifo)))
	sleeper, err := os.Open(fifo)
	check(t, err)
	defer sleeper.Close()

	m.options.ApplyTimeout = 50 * time.Millisecond
	m.reboot()
	m.ends(online, messages.Failed, 0)
	_, err = io.ReadAll(sleeper) // It returns once sleep is dead.
	check(t, err)
}

func TestTimeLimitGoesOnAfterARestart(t *testing.T) {
	m := newMachine(t, "")
	m.options.ApplyTimeout = 500 * time.Millisecond
	m.reboot()
	check(t, m.start(m.key.Bundle(t, fleet, 1, files{"apply": m.script("hang", "sleep 30")})))

	for range 40 {
		time.Sleep(m.options.ApplyTimeout / 2)
		if status, _ := m.Status(t.Context()); status.Phase == messages.Failed {
			return
		}
		m.reboot()
		_, err := m.Status(t.Context())
		check(t, err)
	}
	t.Error("apply has run for 20 times its limit")
}

func TestScriptsDoNotInheritLaunchdsDefaults(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o077))
	t.Setenv("PATH", "/usr/bin:/bin")
	t.Setenv("HOME", "")

	m := newMachine(t, "")
	m.applies(m.bundle(1, "env", "test $(umask) = 0022", `test -n "$HOME"`, "echo $PATH | grep /usr/sbin"))
}

// check runs outside the slot, and so does apply if the slot's folder cannot be created.
func TestScriptsOutsideTheSlotGetTheUsualUmask(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o077))
	m := newMachine(t, "")
	check(t, os.MkdirAll(m.home.Dir, 0o700))
	check(t, os.WriteFile(filepath.Join(m.home.Dir, "running"), nil, 0o600))

	note := "umask >>" + m.trace
	m.applies(m.key.Bundle(t, fleet, 1, files{"apply": m.script("apply", note), "check": m.script("check", note)}))
	m.ran("apply 0022 check 0022")
}

func TestKilledBackgroundWorkIsAFailure(t *testing.T) {
	for name, c := range map[string]struct {
		line   string
		killed bool
	}{
		"work that ends soon":                {"sleep 0.3 >/dev/null 2>&1 &", false},
		"tee":                                {"mkfifo out; tee log <out & exec >out; echo done", false},
		"work that holds the output":         {"sleep 600 &", true},
		"work that does not hold the output": {"sleep 600 >/dev/null 2>&1 &", true},
		"work in a process group of its own": {"bash -c 'set -m; sleep 600 >/dev/null 2>&1 &'", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t, "")
			file := m.bundle(1, "apply", c.line)
			if !c.killed {
				m.applies(file)
				return
			}

			check(t, m.start(file))
			if status := m.ends(online, messages.Failed, 0); !strings.Contains(status.Error, "sleep") {
				t.Errorf("the error does not name the process: %q", status.Error)
			}
		})
	}
}

func TestDamagedScriptDoesNotCountAsReverted(t *testing.T) {
	m := newMachine(t, "")
	m.applies(m.bundle(1, "good"))
	check(t, m.start(m.bundle(2, "bad", "exit 1")))
	m.ends(online, messages.Failed, 1) // control

	check(t, os.Truncate(filepath.Join(m.home.Dir, "1", "bundle", "apply"), int64(len("#!/bin/sh\n"))))
	check(t, m.start(m.bundle(3, "bad", "exit 1")))
	if status := m.ends(online, messages.Failed, 0); status.Reverted {
		t.Errorf("it claims to have reverted: %+v", status)
	}
}
