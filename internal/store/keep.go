package store

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/async"
	"pace-node/internal/util/limit"
)

// A store is a folder of bundles or secrets, in which each file is named after its digest.
// This file keeps that folder in line with the fleet's state. It deletes the files that the state no longer names,
// and fetches missing files from sources, which are other machines.
//
// A new file is copied to the voters first. Only then does the leader commit the change that adds the file to the
// state. Until that commit, the file looks unneeded, but must not be deleted.

const (
	// CommitGrace is how long a new file is kept although the fleet's state does not name it yet. See Needs.Cutoff.
	CommitGrace = time.Minute
	// optionalGap is the least time between two tries to fetch the missing files of Needs.Optional.
	optionalGap = time.Minute
)

// syncBackoff is the pause between two passes over the folder. The pause grows with each failed pass in a row.
var syncBackoff = limit.Backoff{First: 250 * time.Millisecond, Max: 30 * time.Second}

// ErrNoCopy means that no source could provide a file.
var ErrNoCopy = errors.New("no online voter has an undamaged copy")

// Needs says which files a store must hold. The store deletes all other files.
type Needs struct {
	Required []File // fetched, with retries
	Optional []File // a failure is ignored, because these files may be gone from every machine

	// Cutoff protects new files that the fleet's state does not name yet. Files that arrived after this time are not
	// deleted.
	Cutoff time.Time
}

// Node is what OtherVoters needs from a node.
type Node interface {
	ID() string
	View() *fleet.View
	Connected(id string) bool
}

// OtherVoters returns the ids of the voters that node is connected to, shuffled to spread the load.
func OtherVoters(node Node) []string {
	var ids []string
	for _, m := range node.View().Voters() {
		if m.ID != node.ID() && node.Connected(m.ID) {
			ids = append(ids, m.ID)
		}
	}
	rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	return ids
}

// trySources calls download with each source until one succeeds. The preferred sources go first.
// If all sources fail, it returns ErrNoCopy, which says that their copies are missing or damaged.
// But if a source has failed for another reason, such as a timeout, it returns the last such error.
func (s *folder) trySources(preferred []string, download func(source string) error) error {
	var first, rest []string
	for _, source := range s.cfg.Sources() {
		if slices.Contains(preferred, source) {
			first = append(first, source)
		} else {
			rest = append(rest, source)
		}
	}

	failure := ErrNoCopy
	for _, source := range slices.Concat(first, rest) {
		err := download(source)
		if err == nil {
			return nil
		}
		copyMissingOrDamaged := api.HasCode(err, wire.CodeRefusedByRule)
		if !copyMissingOrDamaged {
			failure = err
		}
	}
	return failure
}

// Wake tells Run that the needs may have changed. It never blocks.
func (s *folder) Wake() { s.wake.Send() }

// Run deletes, verifies and fetches files until ctx ends.
// It makes one pass over the folder after each Wake. Without a Wake, it still makes a pass once in verifyAtRest.
// verifyAtRest is the age at which a file's last verification is too old, so that a pass reads the file again.
func (s *folder) Run(ctx context.Context) {
	var askedForOptional time.Time
	for failures := 0; ; {
		needs, awaitsCommit, pruneErr := s.prune(s.cfg.Needs)
		fetchErr := s.fetchAll(ctx, needs.Required, verifyAtRest)
		if err := errors.Join(pruneErr, fetchErr); err != nil {
			s.cfg.Logger.Debug("Cannot update the files in "+s.cfg.Dir, "error", err.Error())
			failures++
			s.Wake() // Retry right after the backoff.
		} else {
			failures = 0
		}

		lacks := func(f File) bool { return !s.Has(f) }
		if time.Since(askedForOptional) > optionalGap {
			if slices.ContainsFunc(needs.Optional, lacks) {
				askedForOptional = time.Now()
				_ = s.fetchAll(ctx, needs.Optional, verifyAtRest) // They may be gone from every machine.
			}
		}

		// Pause even after a good pass, for the backoff's shortest delay. Many calls of Wake then cause only one pass.
		if !async.Sleep(ctx, syncBackoff.Delay(failures+1)) {
			return
		}

		// Wait for a Wake, or until a file must be verified or deleted.
		idle := verifyAtRest
		if awaitsCommit {
			idle = CommitGrace // If the commit never comes, the next pass deletes the file.
		}
		if !s.wake.Wait(ctx, time.After(idle)) {
			return
		}
	}
}

// fetchAll fetches each file that is missing or damaged. It tries every file, and returns the first failure.
// A copy that was verified within maxAge is not read again.
func (s *folder) fetchAll(ctx context.Context, files []File, maxAge time.Duration) (failure error) {
	for _, f := range files {
		err := s.fetch(ctx, f, maxAge)
		if failure == nil {
			failure = err
		}
	}
	return failure
}

// limited returns n with at most count files. Required files are kept before optional ones.
// Without a limit, a forged state could name enough files to fill the disk.
func (n Needs) limited(count int) Needs {
	n.Required = n.Required[:min(len(n.Required), count)]
	n.Optional = n.Optional[:min(len(n.Optional), count-len(n.Required))]
	return n
}

func (n Needs) digests() map[string]bool {
	digests := map[string]bool{}
	for _, f := range slices.Concat(n.Required, n.Optional) {
		digests[f.Digest] = true
	}
	return digests
}

// prune deletes the files that are not needed, and returns the needs that it used.
// awaitsCommit means that prune has kept a new file which the fleet's state does not name yet.
//
// It calls getNeeds with the store locked, so that an outdated answer never deletes a file.
// If getNeeds returns nil, this machine does not know which files are needed, and prune deletes nothing.
func (s *folder) prune(getNeeds func() *Needs) (needs Needs, awaitsCommit bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	all := getNeeds()
	if all == nil {
		return Needs{}, false, nil
	}
	needs = all.limited(s.cfg.MaxNeeded)
	needed := needs.digests()

	entries, err := os.ReadDir(s.cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return needs, false, err
	}

	var failure error
	remaining := len(entries)
	for _, entry := range entries {
		name := entry.Name()
		isUnfinishedTransfer := strings.Contains(name, partialSuffix)
		arrived := s.pending[name] // zero unless the file waits for its commit

		switch {
		case needed[name] || isUnfinishedTransfer:
			delete(s.pending, name) // The file stays, and waits for no commit.
		case arrived.After(needs.Cutoff):
			awaitsCommit = true
		default:
			if err := os.RemoveAll(s.path(name)); err != nil {
				failure = cmp.Or(failure, err)
				continue
			}
			delete(s.records, name)
			delete(s.pending, name)
			remaining--
		}
	}
	s.hasFiles.Store(remaining > 0) // Private.Empty reads this flag, so that it never waits for the disk.
	return needs, awaitsCommit, failure
}
