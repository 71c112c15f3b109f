package provision

import (
	"context"
	"sync"
	"time"
)

// semaphore limits concurrent work to its capacity.
type semaphore chan struct{}

// acquire waits for a slot. ok is false if ctx has ended. Calling release again does nothing.
func (s semaphore) acquire(ctx context.Context) (release func(), ok bool) {
	if ctx.Err() != nil {
		return nil, false
	}
	select {
	case s <- struct{}{}:
		return sync.OnceFunc(func() { <-s }), true
	case <-ctx.Done():
		return nil, false
	}
}

// signal wakes one goroutine. Its capacity must be 1.
type signal chan struct{}

func (s signal) send() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// wait waits for the signal or for timeout, which may be nil. It returns false if ctx has ended.
func (s signal) wait(ctx context.Context, timeout <-chan time.Time) bool {
	select {
	case <-s:
	case <-timeout:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func sleep(ctx context.Context, d time.Duration) bool { return signal(nil).wait(ctx, time.After(d)) }
