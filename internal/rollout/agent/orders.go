package agent

// This file answers the leader's orders about attempts. It hands the work to Loop, so an attempt outlives its order.

import (
	"context"
	"errors"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/fleet"
	"pace-node/internal/format/messages"
	"pace-node/internal/util/async"
)

// Heartbeat is the longest that a machine delays its answer about a running attempt whose phase has not changed.
const Heartbeat = 5 * time.Second

// unstartedAttempt is an attempt that has not started, and never will.
//
// It is kept apart from the progress of the latest attempt that has started, because a leader may ask for both.
// Say birch has finished the attempt 40, and the attempt 57 does not start. A backup can bring back 40 as open.
type unstartedAttempt struct {
	id, cause   string
	otherLabels *messages.Labels // see api.Progress
}

// awaitLoaded waits until this node has read its latest attempt from the executor, or knows that it cannot.
func (s *Service) awaitLoaded(ctx context.Context) error {
	select {
	case <-s.loaded:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Apply starts an attempt unless it has started, and returns its progress.
func (s *Service) Apply(ctx context.Context, request api.AttemptRequest) (api.Progress, error) {
	return s.answerAttempt(ctx, request, startIfNew)
}

// WatchAttempt returns an attempt's progress, and never starts the attempt.
// If the attempt is unknown, WatchAttempt records it as not started. A delayed Apply for it then starts nothing either,
// so the answer "not started" stays true.
func (s *Service) WatchAttempt(ctx context.Context, request api.AttemptRequest) (api.Progress, error) {
	if request.RolledBack {
		call, cancel := context.WithTimeout(ctx, time.Second) // A slow executor must not make this machine look silent.
		defer cancel()
		_ = s.executor.Abandon(call, request.AttemptID) // The leader repeats its order until the attempt ends.
	}
	return s.answerAttempt(ctx, request, watchOnly)
}

// orderMode says what an order does about an attempt that this machine does not know yet.
type orderMode int

const (
	watchOnly orderMode = iota
	startIfNew
)

// answerAttempt returns an attempt's progress as soon as there is news, or else after Heartbeat.
// It is news if the attempt is not running, or has left order.Seen, the phase that the leader already knows.
func (s *Service) answerAttempt(ctx context.Context, order api.AttemptRequest, mode orderMode) (api.Progress, error) {
	if err := s.awaitLoaded(ctx); err != nil {
		return api.Progress{}, err
	}

	timeout := time.After(Heartbeat)
	for {
		current, changed, err := s.accept(order, mode)
		hasNews := current.State != fleet.AttemptRunning || current.Phase != order.Seen
		if err != nil || hasNews {
			return current, err
		}

		select {
		case <-changed:
		case <-timeout:
			return current, nil
		case <-ctx.Done():
			return api.Progress{}, ctx.Err()
		}
	}
}

// accept returns the progress of the ordered attempt, and a channel that is closed when that changes.
// If the attempt is new and mode is startIfNew, accept starts it. The attempt outlives the request.
func (s *Service) accept(order api.AttemptRequest, mode orderMode) (api.Progress, <-chan struct{}, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	next := api.Progress{
		AttemptID: order.AttemptID, State: fleet.AttemptNotStarted, LatestID: s.progress.AttemptID,
		Unhealthy: s.progress.Unhealthy, UnhealthyLine: s.progress.UnhealthyLine, Drift: s.progress.Drift,
	}
	switch {
	case s.silent.Load(): // Otherwise the leader would wait for this attempt without a limit.
		return api.Progress{}, nil, errSilent
	case s.executorErr != nil: // Start nothing: the attempt may have started already, and the executor cannot be asked.
	case s.progress.AttemptID == order.AttemptID: // The leader asks again, and gets the current progress.
	case s.unstarted.id == order.AttemptID:
		next.Error = s.unstarted.cause
		next.OtherLabels = s.unstarted.otherLabels
		return next, nil, nil
	case s.progress.State == fleet.AttemptRunning || len(s.attempts) > 0: // Another attempt runs, or is about to.
		next.Error = executor.ErrBusy.Error()
		return next, nil, nil
	case mode == watchOnly:
		next.Error = "the order to apply did not reach it in time"
		// A delayed order to apply gets the same answer.
		s.unstarted = unstartedAttempt{id: order.AttemptID, cause: next.Error}
		return next, nil, nil
	default:
		next.State = fleet.AttemptRunning
		next.LatestID = ""
		s.setLocked(next)
		s.attempts <- order // This cannot block: the channel has room for one order, and was empty above.
	}

	// The leader records the drift of a success. If the same file drifts again, that is news.
	if s.progress.State == fleet.AttemptApplied {
		s.told.Drift = s.progress.Drift
	}
	return s.progress, s.changed, s.executorErr
}

// Deferral says why this machine's deferred attempt must still wait.
// It passes the question to the goroutine of Loop, because the executor runs only one script at a time.
func (s *Service) Deferral(ctx context.Context, _ api.None) (api.Deferral, error) {
	reason := make(chan string, 1)
	select {
	case s.deferralRequests <- reason:
		return api.Deferral{Reason: <-reason}, ctx.Err()
	case <-ctx.Done():
		return api.Deferral{}, ctx.Err()
	}
}

// FindDrift compares this machine's placed files now. It waits while the executor runs a script, such as check.
func (s *Service) FindDrift(ctx context.Context, _ api.None) (api.Drift, error) {
	for {
		drift, err := s.executor.Drift(ctx)
		if !errors.Is(err, executor.ErrBusy) || !async.Sleep(ctx, checkGap) {
			return api.Drift{Drift: drift}, err
		}
	}
}

// WithdrawSecrets deletes the secrets that this machine no longer gets, without an attempt.
func (s *Service) WithdrawSecrets(ctx context.Context, order api.WithdrawRequest) (api.None, error) {
	request := s.newRequest(order.LabelChanges)
	request.Secrets.Delete = order.Delete
	return api.None{}, s.executor.Withdraw(ctx, request)
}

// ListRemains names the files that may still hold a secret which this machine has deleted.
func (s *Service) ListRemains(ctx context.Context, secret api.SecretRef) (api.Remains, error) {
	paths, err := s.executor.Remains(ctx, secret.Name)
	return api.Remains{Paths: paths, Count: len(paths)}.Cleaned(), err
}
