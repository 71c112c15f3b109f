package host

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// RestartFlag makes pace-node call RestartService and exit. No person types it.
const RestartFlag = "--restart-installed-service"

// RestartService starts or restarts the installed service, from this process.
func (s Service) RestartService(ctx context.Context) error {
	return s.Manager.Restart(ctx, s.storedName())
}

// restartDetached calls RestartService in a second process, which outlives this one.
//
// A node that stops ends the commands of "pacectl run" and the logins of "pacectl ssh". If this process belongs to one
// of those, it cannot start the service again.
func (s Service) restartDetached(ctx context.Context) error {
	self, _ := os.Executable()
	program := cmp.Or(s.Program, self)

	var reason strings.Builder
	cmd := exec.Command(program, RestartFlag)
	cmd.Dir = filepath.Dir(program) // The node deletes the working directory of a run.
	cmd.SysProcAttr = detached()
	cmd.Stderr = &reason
	cmd.WaitDelay = time.Second // A daemon may keep the pipe open.
	if err := cmd.Start(); err != nil {
		return s.RestartService(ctx) // On Windows, another tool's job object may forbid a detached process.
	}

	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case err := <-ended:
		if err == nil || errors.Is(err, exec.ErrWaitDelay) {
			return nil
		}
		return errors.New(cmp.Or(strings.TrimSpace(reason.String()), err.Error()))
	}
}

// restart starts or restarts the service, and waits until the node answers.
func (s Service) restart(ctx context.Context, wanted Registration) error {
	const timeout = 90 * time.Second // as in the systemd unit
	var err error
	if s.DetachRestart {
		err = s.restartDetached(ctx)
	} else {
		err = s.Manager.Restart(ctx, wanted.Name)
	}
	if err != nil {
		return err
	}

	var answers, running bool
	Poll(ctx, timeout, func() bool {
		answers = wanted.answers(ctx)
		running = s.Manager.Query(ctx, wanted.Name).Running
		return answers || !running
	})
	switch {
	case !running:
		return cmp.Or(ctx.Err(), errors.New("it exits at once"))
	case !answers:
		return errors.New("the node does not answer on its admin socket")
	}
	return nil
}
