package host

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// watched is a Host with a watchdog.
type watched struct {
	Host
	every  time.Duration
	pings  atomic.Int32
	refuse atomic.Bool
}

var errGone = errors.New("socket gone")

func (w *watched) WatchdogEvery() time.Duration { return w.every }
func (w *watched) WatchdogPing() error {
	if w.refuse.Load() {
		return errGone
	}
	w.pings.Add(1)
	return nil
}

func TestWatchPingsOnlyWhileAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &watched{every: 30 * time.Second}
		ctx, cancel := context.WithCancel(t.Context())
		var stuck atomic.Bool
		var failures, gone atomic.Int32
		done := make(chan struct{})
		go func() {
			defer close(done)
			Watch(ctx, h, func(round context.Context) error {
				if !stuck.Load() {
					return nil
				}
				<-round.Done()
				return round.Err()
			}, func(err error) {
				failures.Add(1)
				if errors.Is(err, errGone) {
					gone.Add(1)
				}
			})
		}()
		time.Sleep(time.Minute + time.Second)
		synctest.Wait()
		if h.pings.Load() != 5 || failures.Load() != 0 { // at 0, 15, 30, 45, 60 s
			t.Errorf("%d pings in a minute, want 5; %d failures", h.pings.Load(), failures.Load())
		}
		stuck.Store(true)
		time.Sleep(time.Minute)
		synctest.Wait()
		if h.pings.Load() != 5 || failures.Load() < 3 {
			t.Errorf("a loop that hangs: %d pings, want still 5; %d failures", h.pings.Load(), failures.Load())
		}
		stuck.Store(false)
		h.refuse.Store(true)
		time.Sleep(31 * time.Second)
		synctest.Wait()
		if gone.Load() == 0 {
			t.Error("a failed ping was not reported")
		}
		cancel()
		<-done
	})
}

func TestWatchEndsAtOnceWithoutAWatchdog(t *testing.T) {
	h := &watched{}
	Watch(t.Context(), h, func(context.Context) error { t.Error("asked"); return nil }, nil)
	if h.pings.Load() != 0 {
		t.Error("unexpected ping")
	}
}
