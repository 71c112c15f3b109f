//go:build unix

package executor_test

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"pace-node/internal/executor"
	"pace-node/internal/format/messages"
)

// applyWrites makes apply write words to $PACE_REBOOT, whenever asks returns true.
func (d *desktop) applyWrites(words string, asks func() bool) {
	d.options.Exec = func(ctx context.Context, script string, env []string, out io.Writer) error {
		path, mayReboot := strings.CutPrefix(env[len(env)-1], "PACE_REBOOT=")
		if err := d.exec(ctx, script, []string{""}, out); err != nil || !mayReboot || !asks() {
			return err
		}
		return os.WriteFile(path, []byte(words), 0o600)
	}
	d.reboot()
}

func always() bool { return true }
func never() bool  { return false }

// reaches lets the attempt run until it is one second into a phase.
func (d *desktop) reaches(phase messages.Phase) {
	d.t.Helper()
	ctx, cancel := context.WithCancel(d.t.Context())
	defer cancel()
	status, _ := d.Finish(ctx, online, func(status executor.Status) {
		if status.Phase == phase {
			cancel()
		}
	})
	if ctx.Err() == nil {
		d.t.Fatalf("the attempt has ended before %s: %+v", phase, status)
	}
	time.Sleep(time.Second)
}

// freezeDisk makes the executor's disk take no state and no mark, as if it were read-only.
// thaw stops the executor, and gives the disk its earlier content.
func (m *machine) freezeDisk() (thaw func()) {
	frozen := filepath.Join(m.t.TempDir(), "frozen")
	check(m.t, os.CopyFS(frozen, os.DirFS(m.home.Dir)))
	m.stopsSaving()
	marks, _ := filepath.Glob(filepath.Join(m.home.Dir, "*", "trying"))
	for _, mark := range marks {
		check(m.t, os.Remove(mark))
	}
	return func() {
		m.stop()
		m.stop = func() {}
		check(m.t, errors.Join(os.RemoveAll(m.home.Dir), os.Rename(frozen, m.home.Dir)))
		check(m.t, os.Chmod(m.home.Dir, 0o700))
	}
}

// crash boots the machine, without an orderly stop.
func (d *desktop) crash() {
	d.freezeDisk()()
	d.powerCycle(0, time.Minute)
}

func TestRevertOnAReadOnlyDiskIsNoSuccessAfterARestart(t *testing.T) {
	for _, boots := range []bool{true, false} {
		onDesktop(t, func(t *testing.T, d *desktop) {
			var installed string
			var thaw func()
			d.options.Exec = func(_ context.Context, path string, _ []string, _ io.Writer) error {
				content, err := os.ReadFile(path)
				if filepath.Base(path) == "apply" {
					installed = string(content)
				} else if thaw == nil {
					thaw = d.freezeDisk()
				}
				if _, readOnly := os.ReadDir(filepath.Join(d.home.Dir, "state.json")); readOnly == nil &&
					filepath.Base(path) == "check" {
					return errors.New("read-only file system")
				}
				return err
			}
			d.reboot()
			d.applies(d.key.Bundle(t, fleet, 1, files{"apply": "old"}))
			check(t, d.start(d.key.Bundle(t, fleet, 2, files{"apply": "new", "check": ""})))
			d.ends(online, messages.Failed, 0)
			if installed != "old" {
				t.Fatal("the machine has not reverted")
			}

			thaw()
			if boots {
				d.set(&d.boot, "second")
			}
			d.reboot()
			d.ends(online, messages.Applied, 2)
			if installed != "new" {
				t.Error("the old files count as a success of the new bundle")
			}
		})
	}
}

func TestOnlyACrashRunsApplyAgain(t *testing.T) {
	onDesktop(t, func(t *testing.T, d *desktop) {
		d.applyWrites("", never)
		check(t, d.start(d.file))
		d.reaches(messages.Checking)
		d.powerCycle(0, time.Minute)
		d.ends(online, messages.Applied, 2)
		d.started("ready apply check check")

		check(t, d.start(d.file))
		d.reaches(messages.Checking)
		d.crash()
		d.ends(online, messages.Applied, 2)
		d.started("ready apply check ready apply check")

		// A machine that is cut off reverts, and does not ask ready, which might defer it for ever.
		check(t, d.start(d.file))
		d.reaches(messages.Checking)
		d.crash()
		d.ends(offline, messages.Failed, 2)
		d.started("ready apply check apply")
	})
}

func TestCrashAfterARebootCausesNoRebootLoop(t *testing.T) {
	onDesktop(t, func(t *testing.T, d *desktop) {
		needsReboot := true
		d.applyWrites("", func() bool { return needsReboot })
		rebootsAndCrashes := func() {
			d.reaches(messages.Rebooting)
			d.powerCycle(time.Minute, time.Minute)
			d.reaches(messages.Checking)
			d.crash()
		}
		check(t, d.start(d.file))
		rebootsAndCrashes()
		needsReboot = false
		d.ends(online, messages.Applied, 2)
		d.started("ready apply ready check ready apply check")

		needsReboot = true
		check(t, d.start(d.file))
		for range 3 {
			rebootsAndCrashes()
		}
		d.reaches(messages.RebootingToRevert)
		d.powerCycle(time.Minute, time.Minute)
		d.ends(online, messages.Failed, 2)
	})
}

// The disk says that the machine waits for its reboot, so each later boot would resume at check.
func TestMachineKeepsThePushIfItsDiskIsReadOnlyFromTheBoot(t *testing.T) {
	onDesktop(t, func(t *testing.T, d *desktop) {
		d.applyWrites("", never)
		d.applies(d.key.Bundle(t, fleet, 1, files{"apply": ""}))
		d.applyWrites("", always)
		check(t, d.start(d.file))
		d.reaches(messages.Rebooting)
		time.Sleep(time.Minute)
		d.started("apply ready apply ready")

		// The executor asks for the boot's id after it has read the state.
		d.options.Power = onBootID{d, sync.OnceFunc(func() { d.freezeDisk() })}
		d.powerCycle(0, time.Minute)
		d.ends(offline, messages.Failed, 0)
		d.started("")
	})
}

type onBootID struct {
	*desktop
	call func()
}

func (p onBootID) BootID() string {
	p.call()
	return p.desktop.BootID()
}

func TestApplyCanAskToRunAgainAfterItsReboot(t *testing.T) {
	onDesktop(t, func(t *testing.T, d *desktop) {
		// The second run asks for a reboot too, and gets none.
		d.set(&d.blocker, "somebody is logged in")
		d.applyWrites("force\nagain\n", always)
		check(t, d.start(d.file))
		d.powerCycle(time.Minute, time.Minute)
		d.ends(online, messages.Applied, 2)
		d.started("ready apply ready check apply check")

		// A later push inherits the request with the reboot.
		d.applyWrites("again", always)
		check(t, d.start(d.file))
		d.ends(online, messages.Deferred, 2)
		d.applyWrites("", never)
		check(t, d.start(d.key.Bundle(t, fleet, 3, files{"apply": ""})))
		d.ends(online, messages.Deferred, 2)
		d.powerCycle(0, time.Minute)
		d.ends(online, messages.Applied, 3)
		d.started("ready apply ready apply apply")
	})
}
