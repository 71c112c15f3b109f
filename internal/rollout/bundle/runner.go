package bundle

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"pace-node/internal/limit"
)

// Phase is how far a run has come.
type Phase string

// A run goes from Applying through Confirming to Applied, or from either through Reverting to Failed.
const (
	Idle       Phase = "" // no bundle has run yet
	Applying   Phase = "applying"
	Confirming Phase = "confirming" // apply succeeded; waiting for a voter to answer
	Reverting  Phase = "reverting"  // running undo, then the previous bundle's apply
	Applied    Phase = "applied"
	Failed     Phase = "failed"
)

// Running reports whether the run has begun and not ended.
func (p Phase) Running() bool { return p == Applying || p == Confirming || p == Reverting }

// Status describes the last run on this machine. It survives restarts.
type Status struct {
	Phase   Phase  `json:"phase"`
	Run     int64  `json:"run"`     // counts this machine's runs, from 1
	Attempt string `json:"attempt"` // from the Request
	Fleet   string `json:"fleet"`
	Serial  int64  `json:"serial"`
	Current int64  `json:"current"` // serial of the confirmed bundle; 0 without one, or if going back to it failed
	Error   string `json:"error"`   // one printable line of at most 400 bytes
	Output  string `json:"output"`  // the last 4 KiB of stdout and stderr; may contain control characters
}

// Request describes this machine to a bundle. In Name and Labels, scripts see "_" in place of
// any character except letters, digits and _.,:@+~-, and in place of a leading -.~@+.
type Request struct {
	Fleet       string            `json:"fleet"`   // id of this machine's fleet
	Name        string            `json:"name"`    // $PACE_NAME
	Labels      map[string]string `json:"labels"`  // $PACE_LABEL_name
	Provisioned string            `json:"-"`       // a folder that may be missing; $PACE_PROVISIONED is a copy of it
	Upgrade     string            `json:"upgrade"` // $PACE_UPGRADE, which is empty unless this is a version
	// Attempt is an optional id. If the last run had the same id, Start does nothing and Finish returns that
	// run's result. Otherwise a bundle that restarts the node would run again and again.
	Attempt string `json:"attempt"`
}

// job is a Request with the content of its provisioned folder. Root never opens a path that the service controls.
type job struct {
	Request
	Files map[string][]byte `json:"files"`
}

// Options adjust how bundles run in this process. They don't affect the root unit.
type Options struct {
	ApplyTimeout   time.Duration // for each script; 0 means 30 minutes
	ConfirmTimeout time.Duration // for a voter to answer after apply; 0 means 5 minutes
	Log            *slog.Logger  // gets one line per phase; may be nil
	// Exec runs a script, given its full path and its PACE_ variables. Nil starts a real process.
	Exec func(ctx context.Context, script string, env []string, out io.Writer) error
}

// backend is an applier in this process, or a client of the root unit's applier.
type backend interface {
	start(ctx context.Context, j job, file io.Reader) error
	// wait returns the status once run has left phase. For a phase that is not Running, it returns at once.
	wait(ctx context.Context, run int64, phase Phase) (Status, error)
	confirm(ctx context.Context, run int64) error
	close()
}

// Runner runs bundles on this machine, one at a time. It is safe for concurrent use.
type Runner struct{ backend backend }

// NewRunner returns the Runner for home. A Home must not have two Runners at once.
func NewRunner(home Home, o Options) *Runner {
	if home.Socket != "" {
		return &Runner{client{home}}
	}
	return &Runner{newApplier(home, o)}
}

// Close kills a script that this process started; the next Runner starts it over. The root unit keeps running.
func (r *Runner) Close() { r.backend.close() }

// Start verifies and unpacks a bundle file, and starts its apply in the background. Call Finish next.
// The same bundle may run again. Refusals wrap ErrNoKeys, ErrUntrusted, ErrFleet, ErrOlder, ErrDamaged or ErrBusy.
func (r *Runner) Start(ctx context.Context, request Request, file io.Reader) error {
	j := job{request, map[string][]byte{}}
	if _, err := os.Stat(request.Provisioned); err == nil {
		err := readFolder(request.Provisioned, func(name string, _ fs.FileMode, data []byte) error {
			j.Files[name] = data
			return nil
		})
		if err != nil {
			return fmt.Errorf("cannot read %s: %w", request.Provisioned, err)
		}
	}
	return r.backend.start(ctx, j, file)
}

// Status returns the status of the last run without waiting for its end. It may start the root unit, so don't poll.
func (r *Runner) Status(ctx context.Context) (Status, error) {
	status, err := r.backend.wait(ctx, 0, Idle)
	if errors.Is(err, ErrNoKeys) {
		return Status{}, nil
	}
	return status, err
}

// Finish waits until the last run has ended. Call it after Start, and when the node starts.
// A failed run is a Status, not an error.
//
// After apply succeeded, Finish calls answered, and again each second while that fails. answered must return nil
// once a voter has answered a new request. If that takes too long, the machine goes back to its previous bundle.
func (r *Runner) Finish(ctx context.Context, answered func(context.Context) error) (Status, error) {
	status, err := r.Status(ctx)
	for err == nil && status.Phase.Running() {
		status, err = r.nextPhase(ctx, status, answered)
		if errors.Is(err, errNoReply) && limit.Sleep(ctx, time.Second) {
			status, err = r.backend.wait(ctx, 0, Idle) // systemd restarts the root unit, which resumes the run
		}
	}
	return status, err
}

func (r *Runner) nextPhase(ctx context.Context, s Status, answered func(context.Context) error) (Status, error) {
	var confirming sync.WaitGroup
	defer confirming.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if s.Phase == Confirming {
		confirming.Go(func() {
			for answered(ctx) != nil || ctx.Err() != nil || r.backend.confirm(ctx, s.Run) != nil {
				if !limit.Sleep(ctx, time.Second) {
					return
				}
			}
		})
	}
	return r.backend.wait(ctx, s.Run, s.Phase)
}
