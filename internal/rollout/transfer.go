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

const partTimeout = time.Minute

// partRequest is the request of wire.VerbBundlePart. The answer is the part's bytes.
type partRequest struct {
	Bundle fleet.Bundle `json:"bundle"`
	Offset int64        `json:"offset"`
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
	return s.store.readPart(r.Bundle, r.Offset)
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
	for offset := int64(0); offset < b.Size; offset += PartSize {
		ctx, cancel := context.WithTimeout(ctx, partTimeout)
		part, err := s.call(ctx, voter, wire.VerbBundlePart, partRequest{Bundle: b, Offset: offset})
		cancel()
		if err != nil {
			return err
		}
		if err := s.store.writePart(b, offset, part); err != nil {
			return err
		}
	}
	return nil
}

// neededDigests returns the files that machines may still ask for. On a learner, there are none.
func neededDigests(v *fleet.View) []string {
	if v.Rollout() == nil {
		return nil
	}

	digests := []string{v.Rollout().Newest.Digest, v.Rollout().Good.Digest}
	for m := range v.Members() {
		if digest := m.Deployment.Tried.Digest; m.Deployment.State.Open() && !slices.Contains(digests, digest) {
			digests = append(digests, digest)
		}
	}
	return digests
}

// keepCopies deletes a voter's old bundles, and fetches those that it missed while it was offline or a learner.
func (s *Service) keepCopies(ctx context.Context) {
	for failures := 0; s.wakeCopier.Wait(ctx, nil) && limit.Sleep(ctx, backoff(failures)); {
		r := s.node.View().Rollout()
		if r == nil {
			continue
		}

		s.store.prune()
		err := s.download(ctx, r.Newest.Bundle)
		if r.Good.Serial != 0 {
			err = errors.Join(err, s.download(ctx, r.Good.Bundle))
		}
		if err == nil {
			failures = 0
			continue
		}
		s.cfg.Logger.Debug("Cannot copy a bundle", "error", err)
		failures++
		s.wakeCopier.Send()
	}
}
