package cli

import (
	"context"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/bundle/pack"
	"pace-node/internal/cli/runclient"
	"pace-node/internal/cli/session"
)

// An ssh agent that never signs ignores the context. Only a signal that pacectl does not catch ends that wait.
func TestRunStopsCatchingSignalsAfterTheThird(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var catches atomic.Bool
		s := &session.Session{Ctx: t.Context()}
		s.Signals = func(signals chan<- os.Signal) (stop func()) {
			catches.Store(true)
			for range 3 {
				signals <- os.Interrupt
			}
			return func() { catches.Store(false) }
		}

		defer handleInterrupts(s, &runclient.Job{}, func(string, ...any) {})()
		time.Sleep(time.Minute)
		if catches.Load() {
			t.Error("a fourth Ctrl-C would have no effect")
		}
	})
}

func TestInterruptedPackingDoesNotBlameTheNode(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()

	_, err := packForRun(&session.Session{Ctx: ctx}, t.TempDir(), &pack.Filter{})
	if err == nil || api.FailureOf(err).Code != api.CodeInterrupted {
		t.Errorf("got %v", err)
	}
}
