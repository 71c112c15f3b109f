package bundles

// This file is how a voter gets bundles: when the leader asks for that before a commit, and by itself afterwards.
// Each bundle has a download of its own, so that a hotfix does not wait for a video.
// A pass compares the store with the fleet's state, starts the downloads that are due, and deletes old pushes.

import (
	"context"
	"maps"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/store"
	"pace-node/internal/util/async"
	"pace-node/internal/util/limit"
)

const (
	// CopyWait is the longest that a voter waits for its download before it answers the leader.
	CopyWait = 2 * time.Second
	// passGap is the least time between two passes. Many changes of the fleet's state then cause only one pass.
	passGap = 250 * time.Millisecond
	// A pass looks at every machine. So while the state keeps changing, a large fleet waits one passGap for each
	// machinesPerGap. Otherwise a command for all machines would cause more passes, and each of them would cost more.
	machinesPerGap = 1000
	// idlePassGap is the time between two passes while nothing is missing. Such a pass deletes abandoned uploads.
	idlePassGap = time.Hour
)

// The waits before a failed download is retried. A push that no machine needs may be gone from every voter.
var (
	requiredBackoff = limit.Backoff{First: passGap, Max: 30 * time.Second}
	spareBackoff    = limit.Backoff{First: passGap, Max: 10 * time.Minute}
)

// download is one try to get a bundle.
type download struct {
	done chan struct{} // closed once the fields below are set

	err      error
	ended    time.Time
	failures int // in a row, including this try
}

func (d *download) hasEnded() bool {
	select {
	case <-d.done:
		return true
	default:
		return false
	}
}

func (d *download) hasJustSucceeded() bool {
	return d.hasEnded() && d.err == nil && time.Since(d.ended) < 5*CopyWait
}

// copier runs a voter's downloads in the background. It is safe for concurrent use.
type copier struct {
	wake    async.Signal
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu     sync.Mutex
	latest map[fleet.Bundle]*download // without Serial
}

func newCopier() *copier {
	c := &copier{wake: make(async.Signal, 1), latest: map[fleet.Bundle]*download{}}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

// latestOf returns a bundle's latest download, or nil.
func (c *copier) latestOf(b fleet.Bundle) *download {
	b.Serial = 0
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latest[b]
}

// isBusy reports whether the download of any bundle is running.
func (c *copier) isBusy() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range c.latest {
		if !d.hasEnded() {
			return true
		}
	}
	return false
}

// forgetOldDownloads drops the downloads that ended so long ago that no backoff depends on them.
func (c *copier) forgetOldDownloads() {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.latest, func(_ fleet.Bundle, d *download) bool {
		return d.hasEnded() && time.Since(d.ended) > 2*spareBackoff.Max
	})
}

// start starts a bundle's download unless one is running, and returns the running one.
func (s *Store) start(b fleet.Bundle) *download {
	b.Serial = 0
	c := s.copier
	c.mu.Lock()
	defer c.mu.Unlock()

	failures := 0
	if previous := c.latest[b]; previous != nil {
		if !previous.hasEnded() {
			return previous
		}
		failures = previous.failures
	}
	d := &download{done: make(chan struct{})}
	if c.ctx.Err() != nil { // The node is stopping.
		return d
	}

	c.latest[b] = d
	c.running.Go(func() {
		if d.err = s.Fetch(c.ctx, b, store.Source{}, 0); d.err == nil {
			d.err = s.Sync()
		}
		if d.err != nil {
			d.failures = failures + 1
			s.logger.Debug("Cannot copy the bundle "+b.Digest, "error", d.err.Error())
		}
		d.ended = time.Now()
		close(d.done)
		c.wake.Send()
	})
	return d
}

// Copy makes this voter fetch a bundle that is being uploaded, and returns the bytes that it lacks.
// The result is 0 only once all pieces are verified and synced, so that the leader may commit the push.
// The error is a refusal if the bundle does not fit on the disk, and otherwise "busy". The caller must verify owner.
func (s *Store) Copy(ctx context.Context, request api.CopyRequest, owner string) (left int64, _ error) {
	if !s.isVoter() { // A hacked leader must not fill the disks of learners with files that nobody has signed.
		return 0, api.Busy("it is not a voter", "")
	}
	b := request.Bundle
	if err := s.Expect(b, owner); err != nil {
		return 0, api.Refuse(err.Error(), "")
	}

	// A download may have succeeded since the leader's last question. Another one could take too long again.
	if d := s.copier.latestOf(b); d != nil && d.hasJustSucceeded() && s.Left(b) == 0 {
		return 0, nil
	}

	d := s.start(b)
	if !request.Wait {
		return max(s.Left(b), 1), nil
	}
	select {
	case <-d.done:
	case <-time.After(CopyWait):
		return max(s.Left(b), 1), nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}

	switch {
	case d.err == nil:
		return 0, nil
	case store.IsDiskError(d.err) || api.HasCode(d.err, wire.CodeRefusedByRule):
		return 0, api.Refuse(api.ReasonOf(d.err), "")
	}
	return max(s.Left(b), 1), nil // It normally fails at the first piece that the leader still lacks.
}

// Wake says that the fleet's state has changed. It never blocks.
func (s *Store) Wake() { s.copier.wake.Send() }

// Loop deletes, verifies and fetches pieces until ctx ends.
func (s *Store) Loop(ctx context.Context) {
	c := s.copier
	defer func() {
		c.mu.Lock()
		c.cancel()
		c.mu.Unlock()
		c.running.Wait()
	}()

	for verified := time.Now(); ; {
		if time.Since(verified) >= store.VerifyGap && s.isVoter() {
			verified = time.Now()
			s.MarkUnverified() // This finds damaged pieces while other voters still have good copies.
		}
		next := time.After(s.pass())
		if !s.pause(ctx) {
			return
		}

		select {
		case <-next:
		case <-c.wake:
		case <-s.Damaged:
		case <-ctx.Done():
			return
		}
	}
}

// pause sleeps between two passes. It returns false if ctx has ended.
func (s *Store) pause(ctx context.Context) bool {
	for gaps := 1; ; gaps++ {
		before := s.node.View()
		if !async.Sleep(ctx, passGap) {
			return false
		}
		if v := s.node.View(); v == nil || v == before || v.Len() < (gaps+1)*machinesPerGap {
			return true
		}
	}
}

// pass starts the downloads that are due, and deletes old pushes.
// It returns when the next pass is due, if nothing else happens.
func (s *Store) pass() (gap time.Duration) {
	s.copier.forgetOldDownloads()

	gap = idlePassGap
	for _, push := range s.Kept() {
		if s.Left(push.Bundle) == 0 {
			continue
		}
		d := s.copier.latestOf(push.Bundle)
		backoff := spareBackoff
		if push.Required {
			backoff = requiredBackoff
		}

		var wait time.Duration
		if d != nil && d.hasEnded() && d.err != nil {
			wait = backoff.Delay(d.failures) - time.Since(d.ended)
		}
		switch {
		case wait > 0:
			gap = min(gap, wait)
		case push.Required || !s.copier.isBusy(): // A new voter would otherwise fetch its whole history at once.
			s.start(push.Bundle)
		}
	}

	if err := s.Prune(); err != nil {
		s.logger.Debug("Cannot delete the pieces of old pushes", "error", err.Error())
		gap = min(gap, requiredBackoff.Max)
	}
	return gap
}
