package rollout

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/limit"
	"pace-node/internal/wire"
)

const (
	partTimeout = time.Minute
	// historyCopyGap limits how often a voter asks for earlier pushes that it lacks.
	historyCopyGap = time.Minute
)

var errNoCopy = errors.New("no online voter has an undamaged copy of the bundle")

// partRequest is the request of wire.VerbBundlePart. The answer is the part's bytes, or for the size 0 the index.
type partRequest struct {
	Bundle fleet.Bundle `json:"bundle"`
	Offset int64        `json:"offset"`
	Size   int64        `json:"size"`
}

// ServePart answers wire.VerbBundlePart.
func (s *Service) ServePart(payload []byte) ([]byte, error) {
	r, err := wire.DecodeDocument[partRequest](payload)
	if err != nil {
		return nil, err
	}
	if !s.store.has(r.Bundle, verifyInUse) {
		return nil, api.Refuse("the voter has no undamaged copy of the bundle", "")
	}
	if r.Size != 0 {
		return s.store.readPart(r.Bundle, r.Offset, r.Size)
	}

	chunks, err := s.store.index(r.Bundle.Digest)
	return chunks.encode(), err
}

// otherVoters returns the ids of the connected voters, shuffled to spread the load.
func (s *Service) otherVoters() []string {
	var ids []string
	for _, m := range s.node.View().Voters() {
		if m.ID != s.node.ID() && s.node.Connected(m.ID) {
			ids = append(ids, m.ID)
		}
	}
	shuffle(ids)
	return ids
}

// download makes sure that the store has a copy of b that was verified within maxAge.
// It tries each connected voter once.
func (s *Service) download(ctx context.Context, b fleet.Bundle, maxAge time.Duration) error {
	if s.store.has(b, maxAge) { // Do not wait for another download then.
		return nil
	}
	select {
	case s.store.downloading <- struct{}{}:
		defer func() { <-s.store.downloading }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if s.store.has(b, verifyInUse) {
		return nil
	}

	failure := errNoCopy
	for _, voter := range s.otherVoters() {
		err := s.downloadFrom(ctx, voter, b)
		if err == nil {
			return nil
		}
		if !api.HasCode(err, wire.CodeRefusedByRule) { // That code means that the voter's copy is missing or damaged.
			failure = fmt.Errorf("cannot download the bundle: %w", err)
		}
	}
	return failure
}

// openVerified opens b. It first replaces a copy that is missing or damaged.
func (s *Service) openVerified(ctx context.Context, b fleet.Bundle) (*os.File, error) {
	if err := s.download(ctx, b, verifyNow); err != nil {
		return nil, err
	}
	return s.store.open(b)
}

// CollectBundles verifies the newest bundle and the last known good one, and fetches them if necessary.
func (s *Service) CollectBundles(ctx context.Context) error { return s.collect(ctx, verifyNow) }

func (s *Service) collect(ctx context.Context, maxAge time.Duration) error {
	r := s.node.View().Rollout()
	if r == nil {
		return nil
	}

	err := s.download(ctx, r.Newest.Bundle, maxAge)
	if r.Good.Serial != 0 && r.Good.Bundle != r.Newest.Bundle {
		err = errors.Join(err, s.download(ctx, r.Good.Bundle, maxAge))
	}
	return err
}

// noteDamage has a voter replace a damaged file.
func (s *Service) noteDamage(path string) {
	s.cfg.Logger.Warn("The file "+path+" is damaged, and will be fetched again. If this repeats, check the disk",
		"event", "file-damaged")
	s.wakeCopier.Send()
}

func (s *Service) downloadFrom(ctx context.Context, voter string, b fleet.Bundle) error {
	fetch := func(offset, size int64) ([]byte, error) {
		ctx, cancel := context.WithTimeout(ctx, partTimeout)
		defer cancel()
		return s.call(ctx, voter, wire.VerbBundlePart, partRequest{Bundle: b, Offset: offset, Size: size})
	}

	chunks, err := fetch(0, 0)
	if err != nil {
		return err
	}
	file, err := s.store.begin(partialDownload, b, chunks)
	if err != nil {
		return err
	}

	defer s.downloadLeft.Store(0)
	for offset, size := file.wanted(); size > 0; offset, size = file.wanted() {
		s.downloadLeft.Store(file.missingBytes())
		part, err := fetch(offset, size)
		if err != nil {
			return err
		}
		if err := file.add(offset, part); err != nil {
			return err
		}
	}
	return file.complete()
}

// neededDigests returns the files that machines may still ask for. On a learner, there are none.
func neededDigests(v *fleet.View) []string {
	if v.Rollout() == nil {
		return nil
	}

	var digests []string
	for _, past := range v.Rollout().History() {
		digests = append(digests, past.Digest)
	}
	for m := range v.Members() {
		if digest := m.Deployment.Tried.Digest; m.Deployment.State.Open() && !slices.Contains(digests, digest) {
			digests = append(digests, digest)
		}
	}
	return digests
}

// keepCopies deletes a voter's old bundles, and fetches those that are missing or damaged.
func (s *Service) keepCopies(ctx context.Context) {
	var historyCopied time.Time
	for failures := 0; s.wakeCopier.Wait(ctx, time.After(verifyAtRest)) && limit.Sleep(ctx, backoff(failures)); {
		r := s.node.View().Rollout()
		if r == nil {
			continue
		}

		err := s.collect(ctx, verifyAtRest)
		s.store.prune()
		if err != nil {
			s.cfg.Logger.Debug("Cannot copy a bundle", "error", err)
			failures++
			s.wakeCopier.Send()
			continue
		}
		failures = 0

		// After a restore, no voter has the earlier files. So a failure is not worth a retry of its own.
		if time.Since(historyCopied) > historyCopyGap {
			for _, past := range r.Earlier {
				if !s.store.has(past.Bundle, verifyAtRest) {
					historyCopied = time.Now()
					_ = s.download(ctx, past.Bundle, verifyAtRest)
				}
			}
		}
	}
}
