package agent

// A script has a timeout, but nothing can interrupt a read from a mount whose server is gone. This file keeps such a
// call from blocking Loop, because the machine would then look healthy, and its next attempt would never end.

import (
	"cmp"
	"context"
	"errors"
	"time"

	"pace-node/internal/executor"
	"pace-node/internal/format/signed"
)

// hangMargin is how much longer than its script a call may take. The look for drift may read files of gigabytes.
const hangMargin = 10 * time.Minute

var errHangs = errors.New("its health check hangs; look for a disk or a network mount that does not answer there")

// unlessItHangs makes a call to the executor between two attempts. last is the status of the latest attempt.
// If the call takes far too long, the machine becomes unhealthy. Until that call ends, each call returns errHangs.
func unlessItHangs[T any](
	ctx context.Context, s *Service, last executor.Status, call func(context.Context) (T, error),
) (T, error) {
	var none T
	if s.hangs.Load() {
		return none, errHangs
	}

	var result T
	var err error
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		result, err = call(ctx)
	}()
	select {
	case <-ended:
		return result, err
	case <-time.After(cmp.Or(last.CheckTimeout, signed.DefaultCheckTimeout) + hangMargin):
	}

	s.hangs.Store(true)
	s.setHealth(errHangs.Error(), "")
	s.cfg.Announce()
	go func() {
		<-ended
		s.hangs.Store(false) // The next periodic check decides whether the machine is healthy.
	}()
	return none, errHangs
}
