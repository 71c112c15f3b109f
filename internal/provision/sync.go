package provision

import (
	"context"
	"sync"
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
