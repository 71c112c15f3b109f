package rollout

// This file is how the leader has the voters copy a bundle. They copy its pieces while those arrive.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/rollout/bundles"
	"pace-node/internal/util/async"
)

const (
	// copyOrderTimeout is how long a voter may take to count its pieces.
	copyOrderTimeout = 10 * time.Second
	// stragglerWait is how much longer than necessary the leader waits for a voter, once a majority has answered.
	stragglerWait = 500 * time.Millisecond
	// restoreTimeout is how long a rollback waits while the voters make no progress in copying its pieces.
	restoreTimeout = time.Minute
)

// copyToVoters tells all voters to fetch the pieces that they lack.
// uncopied is the bytes that the slowest voter of the fastest majority lacks.
// If three voters lack 0, 5 and 70 MB, it is 5 MB.
func (s *Service) copyToVoters(ctx context.Context, request api.CopyRequest) (uncopied int64, _ error) {
	ctx, cancel := context.WithTimeout(ctx, copyOrderTimeout)
	defer cancel()

	// A voter that hangs must not slow the upload down.
	patience := stragglerWait
	if request.Wait {
		patience += bundles.CopyWait
	}

	var mu sync.Mutex
	var lefts []int64
	var failure, refusal error
	errStillMissing := errors.New("pieces are missing")

	// Majority returns early once most voters have everything. Otherwise it waits for every voter, or for the timeout.
	// Ignore its error, because lefts, failure and refusal say more.
	voters := s.node.View().Voters()
	majority := len(voters)/2 + 1
	_ = async.Majority(ctx, voters, 1, func(ctx context.Context, voter fleet.Member) error {
		answer, err := api.OrderCopy.Send(ctx, s.node, voter.ID, request)

		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			failure = fmt.Errorf("%s: %s", s.name(voter.ID), api.ReasonOf(err))
			if api.HasCode(err, wire.CodeRefusedByRule) {
				refusal = failure
			}
			return err
		}
		lefts = append(lefts, max(answer.Left, 0))
		if len(lefts) == majority {
			time.AfterFunc(patience, cancel)
		}
		if answer.Left > 0 {
			return errStillMissing
		}
		return nil
	})

	const cannotCopy = "cannot copy the bundle to a majority of the voters: "
	switch {
	case len(lefts) >= majority:
		slices.Sort(lefts)
		return lefts[majority-1], nil
	case refusal != nil:
		return 0, api.Refuse(cannotCopy+refusal.Error(), "Nothing was changed. Fix that on the voter, and push again.")
	}
	return 0, api.Busy(fmt.Sprint(cannotCopy, failure), "pacectl status")
}

// whyGone says why a kept push cannot be pushed again, or returns "" if some voter has all of its large files.
func (s *Service) whyGone(ctx context.Context, push *fleet.Push) string {
	if push.LargeSize == 0 {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, copyOrderTimeout)
	defer cancel()

	var found atomic.Bool
	voters := s.node.View().Voters()
	async.Parallel(voters, len(voters), func(_ int, voter fleet.Member) {
		answer, err := api.OrderPiecesLeft.Send(ctx, s.node, voter.ID, push.Bundle)
		if err == nil && answer.Left == 0 {
			found.Store(true)
			cancel() // One voter is enough.
		}
	})
	if found.Load() {
		return ""
	}
	return fmt.Sprintf("no online voter has the large files of push #%d any more", push.Number)
}

// restoreLargeFiles returns once a majority of the voters has the large files of a kept push, which a rollback needs.
// Some voters may have deleted those to make room.
func (s *Service) restoreLargeFiles(ctx context.Context, push *fleet.Push) error {
	least := push.LargeSize
	for progressed := time.Now(); least > 0; {
		uncopied, err := s.copyToVoters(ctx, api.CopyRequest{Bundle: push.Bundle, Wait: true})
		switch {
		case err != nil || uncopied == 0:
			return err
		case uncopied < least:
			least = uncopied
			progressed = time.Now()
		case time.Since(progressed) >= restoreTimeout:
			return api.Refuse(fmt.Sprintf("the voters cannot copy the large files of push #%d", push.Number), goneHint)
		}
		if !async.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
	}
	return nil
}
