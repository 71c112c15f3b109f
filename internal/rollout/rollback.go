package rollout

// This file rolls the fleet back to a push that the voters keep. The workstation fetches the header of that push,
// and signs a new header for the same archive.

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/rollout/upload"
)

// GetSignature returns the signed header of a push, and says whether its large files are gone.
func (s *Service) GetSignature(ctx context.Context, _ api.Sender, ref api.PushRef) (api.Signature, error) {
	push, err := s.openPush(ctx, ref.Number)
	if err != nil {
		return api.Signature{}, err
	}
	return api.Signature{Header: push.header.Raw, Gone: s.whyGone(ctx, push.Push)}, nil
}

// Rollback pushes the archive of an earlier push under a new signed header. It also ends an operator's pause.
func (s *Service) Rollback(ctx context.Context, from api.Sender, request api.RollbackRequest) (api.None, error) {
	push, err := s.openPush(ctx, request.Number)
	if err != nil {
		return api.None{}, err
	}
	file, err := io.ReadAll(io.MultiReader(bytes.NewReader(request.Header), push.archive))
	if err != nil {
		return api.None{}, err
	}
	if err := s.restoreLargeFiles(ctx, push.Push); err != nil {
		return api.None{}, err
	}

	// Handle it like any other push, which also verifies that the header matches the archive.
	pushToSelf := func(ctx context.Context, step api.PushRequest) (api.WantedPieces, error) {
		return s.Push(ctx, from, step)
	}
	policy := rollbackPolicy(request.Policy, push.Policy)
	before := s.node.View().Rollout()
	if err := (upload.Push{File: file, Policy: policy}).SendTo(ctx, pushToSelf); err != nil {
		return api.None{}, err
	}
	if err := s.keepSkips(ctx, from, before); err != nil {
		return api.None{}, err
	}

	// End a pause, because it would also hold back the rollback. Do that only after the push has replaced the bad one,
	// so that the bad push does not spread in between.
	// Keep the pause of a recovery or a loss. Removed machines may be back, and a backup may list removed signers.
	if v := s.node.View(); v.Bool(fleet.SettingRolloutPaused) && !s.awaitsCheck(v) {
		_, err = s.Resume(ctx, from, api.ResumeRequest{})
	}
	return api.None{}, err
}

// keepSkips gives a new rollback the skips of the rollback that it repeats. before is the rollout without the new one.
// Otherwise, typing a rollback again would halt it halfway. A limited key cannot skip, so it keeps no skip either.
func (s *Service) keepSkips(ctx context.Context, from api.Sender, before *fleet.Rollout) error {
	first, second := before.Newest(), s.node.View().Rollout().Newest()
	areRollbacks := first.Origin.Restores != 0 && second.Origin.Restores != 0
	repeats := areRollbacks && first.Archive == second.Archive && slices.Equal(first.Only, second.Only)
	if !repeats || second.Limited {
		return nil
	}

	for _, stage := range second.Order {
		if !before.Skipped(fleet.PushChange(first.Number), stage) {
			continue
		}
		add := fleet.AddSkip{Skip: fleet.Skip{Change: fleet.PushChange(second.Number), Stage: stage.Only.String()}}
		if err := s.node.Propose(ctx, fleet.NewCommand(add, from.Key.String(), time.Now().Unix())); err != nil {
			return err
		}
	}
	return nil
}

// rollbackPolicy completes a rollback's options with those of the push that it restores.
// They stay in force for later secrets and labels, so a rollback must not reset them to their defaults.
func rollbackPolicy(asked, restored fleet.Policy) fleet.Policy {
	policy := asked
	policy.RollbackSoak = asked.Soak
	policy.Soak = restored.Soak
	policy.Repair = restored.Repair
	policy.MaxFailures = cmp.Or(asked.MaxFailures, restored.MaxFailures)
	policy.Batch = cmp.Or(asked.Batch, restored.Batch)
	return policy
}
