// Package host is the interface to the operating system: default directories, stored settings, the system log and the
// service manager. It has the logic that all systems share, and platform/* has the rest.
package host

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// Host is one operating system.
type Host interface {
	// StateDir returns the service's default state directory.
	StateDir() string
	// UserStateDir returns the default state directory of a node that the current user runs without root.
	// It returns "" if there is none, for example because the user has no home folder.
	UserStateDir() string
	// Unprivileged reports whether this process runs as neither an administrator nor the service's account.
	Unprivileged() bool
	// Account returns the service's own POSIX account, if it has one.
	Account() (uid, gid int, ok bool)
	// AdminSocket returns the admin socket's path, or "" if the socket is in the state directory.
	AdminSocket(stateDir string) string

	// The next methods inspect, install and remove the installed service.
	// Their documentation is at the methods of the same names on this package's type Service.
	StoredSettings() (map[string]Setting, error)
	Installed() bool
	State(ctx context.Context) (State, error)
	CheckFile(path string) error
	Install(ctx context.Context, r Registration) (Report, error)
	RestartService(ctx context.Context) error
	Uninstall(ctx context.Context, name string) (Report, error)
	OwnDirs() ([]string, error)
	Purge(ctx context.Context, name string, deleteFolders func(*Report) error) (Report, error)

	// RunService calls run, and cancels its context on a request to stop.
	// exit turns the error of run into an exit status, for a service manager that must be told that status.
	RunService(run func(context.Context) error, exit func(error) int) error
	// Log returns a handler for the system log, or nil to use stderr.
	// Call it from the function that RunService runs, because on Windows RunService opens the Event Log.
	Log(level slog.Leveler, format string) slog.Handler

	// Ready, Status, Stopping and WatchdogPing notify the service manager.
	Ready() error
	Status(text string) error
	Stopping() error
	WatchdogPing() error
	// WatchdogEvery returns the watchdog's timeout: the service manager expects a WatchdogPing at least that often.
	// It returns 0 if there is no watchdog.
	WatchdogEvery() time.Duration
}

// Defaults implements the methods of Host that only some systems need.
type Defaults struct{}

func (Defaults) Account() (uid, gid int, ok bool)      { return 0, 0, false }
func (Defaults) AdminSocket(string) string             { return "" }
func (Defaults) Log(slog.Leveler, string) slog.Handler { return nil }
func (Defaults) Ready() error                          { return nil }
func (Defaults) Status(string) error                   { return nil }
func (Defaults) Stopping() error                       { return nil }
func (Defaults) WatchdogPing() error                   { return nil }
func (Defaults) WatchdogEvery() time.Duration          { return 0 }

// RunUnderSignals calls run, and cancels its context on SIGTERM or Ctrl-C. A second signal kills the process.
func RunUnderSignals(run func(context.Context) error) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // After the first signal, restore the default handling of signals.
	return run(ctx)
}

// Watch pings the service manager's watchdog twice per timeout, but only if the health check alive succeeds.
// It calls failed for each missed ping. It returns when ctx ends, or at once if there is no watchdog.
func Watch(ctx context.Context, h Host, alive func(context.Context) error, failed func(error)) {
	interval := h.WatchdogEvery() / 2
	if interval <= 0 {
		return
	}

	for ctx.Err() == nil {
		round, cancel := context.WithTimeout(ctx, interval)
		err := alive(round)
		if err == nil {
			err = h.WatchdogPing()
		}
		if err != nil && ctx.Err() == nil {
			failed(err)
		}

		<-round.Done() // Wait for the rest of the interval.
		cancel()
	}
}

// NewError returns an error that says what failed and how to fix it.
func NewError(what, fix string) error {
	return &fixableError{what: what, fix: fix}
}

// WithFix is like NewError, but the error also wraps its cause.
func WithFix(cause error, what, fix string) error {
	return &fixableError{cause: cause, what: what, fix: fix}
}

// fixableError has the methods What and Remedy, so that api.FailureOf can report the problem and its fix separately.
type fixableError struct {
	cause     error
	what, fix string
}

func (e *fixableError) Error() string  { return e.what + ". " + e.fix }
func (e *fixableError) Unwrap() error  { return e.cause }
func (e *fixableError) What() string   { return e.what }
func (e *fixableError) Remedy() string { return e.fix }
