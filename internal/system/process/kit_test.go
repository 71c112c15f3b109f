package process

import "context"

// expiring is a context whose deadline passes when it is canceled. So a timeout cannot come before a script's trap.
type expiring struct{ context.Context }

func (e expiring) Err() error {
	if e.Context.Err() != nil {
		return context.DeadlineExceeded
	}
	return nil
}

// onOutput is a Command.Log that calls itself.
type onOutput func()

func (call onOutput) Write(p []byte) (int, error) {
	call()
	return len(p), nil
}
