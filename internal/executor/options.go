package executor

import (
	"context"
	"io"
	"log/slog"
	"time"

	"pace-node/internal/files"
	"pace-node/internal/system/durable"
	"pace-node/internal/system/power"
	"pace-node/internal/system/process"
)

// Options adjust how bundles run in this process. Under systemd, a separate service (the root unit) runs the bundles,
// and the node's Options do not affect that service.
type Options struct {
	ApplyTimeout   time.Duration // unless the bundle has its own; 0 means 30 minutes
	ConfirmTimeout time.Duration // for the network to work after apply; 0 means 5 minutes
	Power          Power         // nil never reboots
	Log            *slog.Logger  // gets one line per phase; may be nil

	ForTests

	// unfit is why this process must not change or inspect the machine, or nil.
	unfit error
	// runProcess starts scripts and commands. Nil means process.Run.
	runProcess func(context.Context, process.Command) (process.Result, error)
}

// ForTests has the Options by which a test replaces parts of the machine. The program sets none of them.
type ForTests struct {
	// Exec runs a script, given its full path and its PACE_ variables. Nil starts a real process.
	Exec func(ctx context.Context, script string, env []string, out io.Writer) error
	// RunProcess runs the program of a Command. Nil starts a real process.
	RunProcess func(context.Context, process.Command) (process.Result, error)
	// SpaceOf measures the disk that holds a path. Nil means durable.SpaceOf.
	SpaceOf func(path string) (durable.DiskSpace, error)
	// FilesRoot is the folder that stands for "/" in the paths of a list of files.
	FilesRoot string
	// CopyLimits limits the copies of replaced files. The zero value means the usual limits.
	CopyLimits files.CopyLimits
	// Failpoint is called before each step of placing files, where a test may crash. It may be nil.
	Failpoint func(name string)
}

// Power reboots a machine, keeps it awake, flushes its disks and describes its network.
// power.System implements and documents it.
type Power interface {
	BootID() string
	CanReboot() bool
	Shutdown() string
	Blocker() string
	Reboot(context.Context) error
	StayAwake() (release func())
	Flush() error
	Network() []string
}

// noPower is a machine that never reboots.
type noPower struct{}

func (noPower) BootID() string               { return "" }
func (noPower) CanReboot() bool              { return false }
func (noPower) Shutdown() string             { return "" }
func (noPower) Blocker() string              { return "" }
func (noPower) Reboot(context.Context) error { return power.ErrNotService }
func (noPower) StayAwake() func()            { return func() {} }
func (noPower) Flush() error                 { return nil }
func (noPower) Network() []string            { return nil }
