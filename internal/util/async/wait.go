// Package async has small tools for goroutines: waits that a context ends, a lock for each key, and parallel calls.
package async

import (
	"context"
	"time"
)

// Sleep waits for d. It returns false if ctx has ended.
func Sleep(ctx context.Context, d time.Duration) bool {
	var neverSent Signal
	return neverSent.Wait(ctx, time.After(d))
}

// UntilNext returns the time until the next multiple of period after start. It is above 0 and at most period.
// Timers that count from one start fire together, and so wake an idle process only once.
func UntilNext(start time.Time, period time.Duration) time.Duration {
	return period - time.Since(start)%period
}

// Signal tells one reader that something changed. Several sends before a read wake the reader only once.
// Create it with make(Signal, 1).
type Signal chan struct{}

// Send wakes the reader. It never blocks.
func (s Signal) Send() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Wait waits for the signal or for timeout, which may be nil. It returns false if ctx has ended.
func (s Signal) Wait(ctx context.Context, timeout <-chan time.Time) bool {
	select {
	case <-s:
	case <-timeout:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
