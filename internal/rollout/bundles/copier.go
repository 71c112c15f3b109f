package bundles

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"pace-node/internal/util/async"
)

// This file is how a voter keeps its pieces in line with the fleet's state. It deletes those of pushes that are no
// longer kept, and fetches the missing ones from the other voters. Each bundle has a download of its own, so that a
// hotfix does not wait for a video. A pass is one such comparison of the pieces with the state; see updatePieces.

const (
	// passGap is the least time between two passes. Many changes of the fleet's state then cause only one pass.
	passGap = 250 * time.Millisecond
	// copyRetry is the wait before a failed download is retried. The push's pieces may be gone from every voter.
	copyRetry = 30 * time.Second
	// spareRetry replaces copyRetry for a push that no machine needs. Each try looks for all of its pieces on disk.
	spareRetry = 10 * time.Minute
	// idlePassGap is the time between two passes while nothing is missing. Such a pass deletes abandoned uploads.
	idlePassGap = time.Hour
	// verifyGap is how often a voter reads all of its pieces, to find those that the disk has damaged.
	verifyGap = 24 * time.Hour
)

// copier is the state of a voter's downloads in the background. It is safe for concurrent use.
type copier struct {
	wake async.Signal

	mu        sync.Mutex
	requested map[string]bool      // the uploads that the leader has more pieces of, by the bundle's digest
	running   map[string]bool      // by the bundle's digest
	failed    map[string]time.Time // when a bundle's latest download failed; forgotten after spareRetry
}

func newCopier() *copier {
	return &copier{
		wake:      make(async.Signal, 1),
		requested: map[string]bool{}, running: map[string]bool{}, failed: map[string]time.Time{},
	}
}

// request asks for one more download of an upload's pieces, as soon as the running one has ended.
func (c *copier) request(bundle string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requested[bundle] = true
	c.wake.Send()
}

// takeRequests returns the requested uploads that have no running download, and marks them as running.
func (c *copier) takeRequests() (bundles []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for bundle := range c.requested {
		if !c.running[bundle] {
			delete(c.requested, bundle)
			c.running[bundle] = true
			bundles = append(bundles, bundle)
		}
	}
	return bundles
}

// begin marks a kept push's download as running. It refuses if one is running already, or has failed a moment ago.
//
// A push that no machine needs waits until no other download runs. Otherwise a new voter would fetch its whole history
// at once, with the memory of ten downloads.
func (c *copier) begin(push largePush) (begun bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.failed, func(_ string, at time.Time) bool { return time.Since(at) >= spareRetry })

	failedAt, hasFailed := c.failed[push.Digest]
	mustWait := hasFailed || len(c.running) > 0
	if push.required {
		mustWait = time.Since(failedAt) < copyRetry || c.running[push.Digest]
	}
	if mustWait {
		return false
	}
	c.running[push.Digest] = true
	return true
}

// end records that a download has ended. failed delays the next download that begin allows.
func (c *copier) end(bundle string, failed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.running, bundle)
	if failed {
		c.failed[bundle] = time.Now()
	}
	c.wake.Send()
}

// Wake says that the fleet's state has changed. It never blocks.
func (s *Store) Wake() {
	s.Shared.Wake()
	s.copier.wake.Send()
}

// Run deletes, verifies and fetches bundle files and pieces until ctx ends.
func (s *Store) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { s.Shared.Run(ctx) })
	tasks.Go(func() { s.keepVerifying(ctx) })

	for {
		gap := idlePassGap
		if done := s.updatePieces(ctx, &tasks); !done {
			gap = copyRetry
		}
		if !async.Sleep(ctx, passGap) {
			return
		}
		if !s.copier.wake.Wait(ctx, time.After(gap)) {
			return
		}
	}
}

// updatePieces makes one pass, and starts its downloads in tasks. It reports whether nothing is left to do.
func (s *Store) updatePieces(ctx context.Context, tasks *sync.WaitGroup) (done bool) {
	for _, bundle := range s.copier.takeRequests() {
		tasks.Go(func() {
			// This normally fails at the first piece that the leader still lacks. The leader's next request continues.
			_ = s.Pieces.Fetch(ctx, bundle)
			const failed = false
			s.copier.end(bundle, failed)
		})
	}

	done = true
	for _, push := range largePushes(s.node.View()) {
		if left, known := s.Pieces.Left(push.Digest); known && left == 0 {
			continue
		}
		done = false
		if begun := s.copier.begin(push); begun {
			tasks.Go(func() { s.copier.end(push.Digest, s.copyPush(ctx, push) != nil) })
		}
	}

	if err := s.Pieces.Prune(); err != nil {
		s.logger.Debug("Cannot delete the pieces of old pushes", "error", err.Error())
		return false
	}
	return done
}

var errNoSpareRoom = errors.New("there is no room for a push that no machine needs")

// copyPush fetches the missing pieces of a kept push. Only a required push may take the room of other pieces.
func (s *Store) copyPush(ctx context.Context, push largePush) (err error) {
	defer func() {
		if err != nil {
			s.logger.Debug(fmt.Sprint("Cannot copy the large files of push #", push.Number), "error", err.Error())
		}
	}()

	if err := s.addList(ctx, push.Bundle, push.LimitedSigner()); err != nil {
		return err
	}
	if !push.required && !s.Pieces.Fits(push.Digest) {
		return errNoSpareRoom
	}
	if err := s.Pieces.MakeRoom(push.Digest, 0); err != nil {
		return err
	}
	return s.Pieces.Fetch(ctx, push.Digest)
}

// keepVerifying finds a voter's damaged pieces while other voters still have good copies. It returns when ctx ends.
func (s *Store) keepVerifying(ctx context.Context) {
	for async.Sleep(ctx, verifyGap) {
		if len(largePushes(s.node.View())) > 0 {
			s.Pieces.Verify(ctx)
			s.copier.wake.Send()
		}
	}
}
