// Package power reboots this machine, and tells one boot from the next.
// It also finds work that a reboot would interrupt, keeps the machine awake, flushes the disks, and lists the parts of
// the network that are up.
//
// Only the installed service may reboot. On every operating system, the package recognizes the service by how this
// process was started, never by a setting. So a test, or a node that was started by hand, cannot reboot the machine,
// even as root. On Linux, the service in this sense is pace-node-bundle.service, which runs the scripts as root.
package power

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
)

// ErrNotService means that this process is not the installed service.
var ErrNotService = errors.New("only an installed service reboots")

// System is the machine that this process runs on.
type System struct{}

// BootID returns a value that changes with each boot, or "" if the system has none.
func (System) BootID() string { return bootID() }

// CanReboot reports whether this process is the installed service.
func (System) CanReboot() bool { return isService() }

// ShutdownNow is the result of Shutdown once the shutdown has begun.
const ShutdownNow = "now"

// Shutdown identifies the shutdown that is running or scheduled. It is "" if there is none, or the system cannot tell.
func (System) Shutdown() string { return pendingShutdown() }

// loggedIn is a result of Blocker. It names no user, because every machine in the fleet can read the reason.
const loggedIn = "a person is logged in at the screen"

// Blocker returns a reason not to reboot now, or "". The text may contain any character, so escape it for display.
// The reasons are:
//   - A person is logged in at the screen. A locked screen and a remote desktop count, because they may hold
//     unsaved work. An ssh session does not count.
//   - On Linux, a program blocks the shutdown with a systemd inhibitor.
//   - On macOS, FileVault is on, so the Mac would wait for a password after the reboot.
//   - The system cannot tell whether any of these applies.
func (System) Blocker() string {
	blocker, err := findBlocker()
	if err != nil {
		return "the system cannot tell whether it is in use: " + err.Error()
	}
	return blocker
}

// Reboot asks the system for an orderly reboot, and returns before it happens. It ignores any Blocker.
func (System) Reboot(ctx context.Context) error {
	if !isService() {
		return ErrNotService
	}

	argv := rebootCommand()
	if output, err := exec.CommandContext(ctx, argv[0], argv[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s failed: %w: %s", argv[0], err, bytes.TrimSpace(output))
	}
	return nil
}

// StayAwake keeps the machine from going to sleep because it is idle, until release is called or this process ends.
// A closed lid still puts the machine to sleep. StayAwake does nothing if this process is not the installed service,
// or if the operating system refuses.
func (System) StayAwake() (release func()) {
	if !isService() {
		return func() {}
	}
	return stayAwake()
}
