//go:build unix

package darwin

import (
	"context"
	"errors"
	"os"
	"syscall"
	"testing"
)

// launchd restarts the daemon only if it exits with an error.
func TestDaemonEndsWithItsNode(t *testing.T) {
	failure := errors.New("the port is in use")
	if err := runDaemon(func(context.Context) error { return failure }); !errors.Is(err, failure) {
		t.Errorf("after a failure: %v", err)
	}

	err := runDaemon(func(ctx context.Context) error {
		err := syscall.Kill(os.Getpid(), syscall.SIGTERM)
		<-ctx.Done()
		return err
	})
	if err != nil {
		t.Errorf("after SIGTERM: %v", err)
	}
}
