// Package power reboots this machine, and tells one boot from the next.
// It also flushes the disks, and lists the parts of the network that are up.
//
// Only the installed service may reboot. Each system decides that from how this process was started, never from a
// setting. So a test, or a node that was started by hand, cannot reboot the machine, even as root.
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

// Shutdown identifies the shutdown that is running or scheduled. It is "" if there is none, or the system cannot tell.
func (System) Shutdown() string { return pendingShutdown() }

// Reboot asks the system for an orderly reboot, and returns before it happens.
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
