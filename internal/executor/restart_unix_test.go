//go:build unix

package executor_test

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/executor"
	"pace-node/internal/format/messages"
)

// desktop is a machine in virtual time. Each script takes ten seconds, and apply asks for a reboot.
type desktop struct {
	*machine
	executor.NoPower
	file []byte

	mu      sync.Mutex
	boot    string
	blocker string
	scripts []string
}

func onDesktop(t *testing.T, test func(*testing.T, *desktop)) {
	synctest.Test(t, func(t *testing.T) {
		d := &desktop{machine: newMachine(t, ""), boot: "first"}
		d.file = d.key.Bundle(t, fleet, 2, files{"ready": "", "apply": "", "check": ""})
		d.options = executor.Options{Power: d, Exec: d.exec}
		d.reboot()
		test(t, d)
	})
}

func (d *desktop) CanReboot() bool              { return true }
func (d *desktop) Reboot(context.Context) error { return nil }
func (d *desktop) BootID() string               { return d.get(&d.boot) }
func (d *desktop) Blocker() string              { return d.get(&d.blocker) }

func (d *desktop) get(field *string) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return *field
}

func (d *desktop) set(field *string, value string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	*field = value
}

func (d *desktop) exec(ctx context.Context, script string, env []string, _ io.Writer) error {
	d.mu.Lock()
	d.scripts = append(d.scripts, filepath.Base(script))
	d.mu.Unlock()

	select {
	case <-time.After(10 * time.Second):
	case <-ctx.Done():
		return ctx.Err()
	}
	if path, mayReboot := strings.CutPrefix(env[len(env)-1], "PACE_REBOOT="); mayReboot {
		return os.WriteFile(path, nil, 0o600)
	}
	return nil
}

// powerCycle lets the machine run, and then keeps it off.
func (d *desktop) powerCycle(on, off time.Duration) {
	time.Sleep(on)
	d.stop()
	time.Sleep(off)
	d.set(&d.boot, time.Now().String())
	d.reboot()
}

func (d *desktop) started(want string) {
	d.t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	if got := strings.Join(d.scripts, " "); got != want {
		d.t.Fatalf("started %q, want %q", got, want)
	}
	d.scripts = nil
}

func TestSecondsCountTheWorkAndNotTheWait(t *testing.T) {
	onDesktop(t, func(t *testing.T, d *desktop) {
		d.set(&d.blocker, "somebody is logged in")
		d.request.Soak = 12 * time.Second
		check(t, d.start(d.file))
		if got := d.ends(online, messages.Deferred, 0).Seconds; got != 32 {
			t.Errorf("ready, apply, ready and the notice of the reboot took %d seconds", got)
		}

		time.Sleep(24 * time.Hour)
		d.reboot()
		d.set(&d.blocker, "")
		check(t, d.start(d.file))
		d.powerCycle(15*time.Second, time.Minute)
		d.ends(online, messages.Applied, 2)
		d.started("ready apply ready ready check check")

		time.Sleep(time.Hour)
		d.reboot()
		if got, want := d.ends(online, messages.Applied, 2).Seconds, int64(32+15+60+10+12); got != want {
			t.Errorf("took %d seconds, want %d", got, want)
		}
	})
}

func TestRestartBeforeApplyDropsTheAttempt(t *testing.T) {
	onDesktop(t, func(t *testing.T, d *desktop) {
		d.set(&d.blocker, "somebody is logged in")
		check(t, d.start(d.file))
		d.powerCycle(5*time.Second, time.Minute)
		if status := d.ends(online, messages.Deferred, 0); !status.BeforeApply || status.Error == "" {
			t.Errorf("got %+v", status)
		}
		d.started("ready")
		if reason, err := d.Deferral(t.Context()); reason != "" || err != nil {
			t.Errorf("still deferred: %q, %v", reason, err)
		}

		// Control: once apply has begun, it starts over within the same attempt.
		check(t, d.start(d.file))
		d.powerCycle(15*time.Second, time.Minute)
		if d.ends(online, messages.Deferred, 0).BeforeApply {
			t.Error("apply did not begin")
		}
		d.started("ready ready apply ready apply ready")
	})
}

func TestOtherMachinesSecretDoesNotRestartADeferredReboot(t *testing.T) {
	onDesktop(t, func(t *testing.T, d *desktop) {
		d.set(&d.blocker, "somebody is logged in")
		offer := func(update messages.SecretUpdate) {
			d.request.Secrets = update
			check(t, d.start(d.file))
			d.ends(online, messages.Deferred, 0)
		}
		offer(messages.SecretUpdate{})
		d.started("ready apply ready")
		offer(messages.SecretUpdate{Delete: []string{"password"}})
		d.started("ready")
		offer(messages.SecretUpdate{Signed: []string{signSecret(t, d.key, fleet, "password", 1, "value")}}) // control
		d.started("ready apply ready")
	})
}

// hangingReboot is a system whose reboot command never returns.
type hangingReboot struct{ *desktop }

func (hangingReboot) Reboot(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestRebootCommandThatHangsEndsTheAttempt(t *testing.T) {
	onDesktop(t, func(t *testing.T, d *desktop) {
		d.options.Power = hangingReboot{d}
		d.reboot()
		check(t, d.start(d.file))
		time.Sleep(time.Hour)
		if status, _ := d.Status(t.Context()); status.Phase != messages.NeedsReboot {
			t.Errorf("got %q after an hour", status.Phase)
		}
	})
}

// apply breaks the network, and a watchdog then reboots the machine every minute.
func TestBootLoopWithoutANetworkReverts(t *testing.T) {
	onDesktop(t, func(t *testing.T, d *desktop) {
		d.options.Exec = func(ctx context.Context, script string, env []string, out io.Writer) error {
			if filepath.Base(script) == "apply" {
				<-ctx.Done()
				return ctx.Err()
			}
			return d.exec(ctx, script, env, out)
		}
		d.reboot()
		check(t, d.start(d.key.Bundle(t, fleet, 2, files{"apply": "", "undo": ""})))
		for range 10 {
			_, err := d.Status(t.Context())
			check(t, err)
			d.powerCycle(time.Minute, time.Minute)
		}
		d.started("undo")
	})
}
