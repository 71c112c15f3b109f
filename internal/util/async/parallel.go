package async

import "sync"

// Parallel calls do for each item and its index, with at most atOnce calls running.
// It returns when all calls have ended.
func Parallel[Item any](items []Item, atOnce int, do func(int, Item)) {
	var calls sync.WaitGroup
	slots := make(chan struct{}, atOnce)
	for i, item := range items {
		slots <- struct{}{}
		calls.Go(func() {
			do(i, item)
			<-slots
		})
	}
	calls.Wait()
}
