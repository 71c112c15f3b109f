package async

import (
	"context"
	"sync"
)

// KeyedLock lets one caller at a time work for each key. It holds no memory for an idle key. The zero value is ready.
type KeyedLock[Key comparable] struct {
	taken sync.Map // from Key to a channel that is closed when the key is unlocked
}

// Take locks key until unlock is called. It waits while another caller holds the key, and fails only if ctx ends first.
func (l *KeyedLock[Key]) Take(ctx context.Context, key Key) (unlock func(), err error) {
	unlocked := make(chan struct{})
	for ctx.Err() == nil {
		holderUnlocked, busy := l.taken.LoadOrStore(key, unlocked)
		if !busy {
			return func() {
				l.taken.Delete(key)
				close(unlocked)
			}, nil
		}

		select {
		case <-holderUnlocked.(chan struct{}): // Try again. Another waiter may take the key first.
		case <-ctx.Done():
		}
	}
	return nil, ctx.Err()
}
