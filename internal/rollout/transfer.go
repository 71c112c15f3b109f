package rollout

import (
	"context"
	"errors"
	"fmt"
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
	if !s.store.has(r.Bundle) {
		return nil, api.Refuse("the voter does not have the bundle", "Push it again.")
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

// download makes sure that the store has b. It tries each connected voter once.
func (s *Service) download(ctx context.Context, b fleet.Bundle) error {
	if s.store.has(b) { // Do not wait for another download then.
		return nil
	}
	select {
	case s.store.downloading <- struct{}{}:
		defer func() { <-s.store.downloading }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if s.store.has(b) {
		return nil
	}

	err := errors.New("no connected voter has it")
	for _, voter := range s.otherVoters() {
		if err = s.downloadFrom(ctx, voter, b); err == nil {
			return nil
		}
	}
	return fmt.Errorf("cannot download the bundle: %w", err)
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

// keepCopies deletes a voter's old bundles, and fetches those that it missed while it was offline or a learner.
func (s *Service) keepCopies(ctx context.Context) {
	var historyCopied time.Time
	for failures := 0; s.wakeCopier.Wait(ctx, nil) && limit.Sleep(ctx, backoff(failures)); {
		r := s.node.View().Rollout()
		if r == nil {
			continue
		}

		err := s.download(ctx, r.Newest.Bundle)
		if r.Good.Serial != 0 {
			err = errors.Join(err, s.download(ctx, r.Good.Bundle))
		}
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
				if !s.store.has(past.Bundle) {
					historyCopied = time.Now()
					_ = s.download(ctx, past.Bundle)
				}
			}
		}
	}
}
