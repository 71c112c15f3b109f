package membership

// This file is a voter's part in the leader's comparison of the voters' states.

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/util/version"
)

// revisionWait is how long DigestAt waits for a revision.
const revisionWait = 3 * time.Second

// digests catches the state at a given revision, however fast the fleet changes, and remembers its latest hash.
type digests struct {
	waiting sync.Map // the revision that each chan *fleet.View waits for

	mu     sync.Mutex
	hashed *fleet.View
	hash   string
}

// offer gets each new state. It does not block.
func (d *digests) offer(view *fleet.View) {
	d.waiting.Range(func(waiter, revision any) bool {
		if view.Revision() >= revision.(uint64) {
			d.waiting.Delete(waiter)
			waiter.(chan *fleet.View) <- view
		}
		return true
	})
}

func (d *digests) of(view *fleet.View) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if view != d.hashed {
		sum := sha256.Sum256(view.Snapshot())
		d.hashed = view
		d.hash = hex.EncodeToString(sum[:])
	}
	return d.hash
}

// DigestAt hashes this voter's whole state at a revision. If it misses that revision, it hashes its current state.
func (r *Replica) DigestAt(ctx context.Context, revision uint64) (api.StateDigest, error) {
	if r.Raft == nil {
		return api.StateDigest{}, api.Refuse("this machine is no voter", "")
	}

	reached := make(chan *fleet.View, 1)
	r.digests.waiting.Store(reached, revision)
	defer r.digests.waiting.Delete(reached)

	view := r.View()
	if view.Revision() < revision {
		select {
		case view = <-reached:
		case <-time.After(revisionWait):
			view = r.View()
		case <-ctx.Done():
			return api.StateDigest{}, ctx.Err()
		}
	}
	return api.StateDigest{
		Revision: view.Revision(), Index: r.Raft.IndexOf(view), Version: version.Version, Digest: r.digests.of(view),
	}, nil
}
