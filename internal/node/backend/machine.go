package backend

import (
	"context"

	"pace-node/internal/api"
	"pace-node/internal/membership/recovery"
)

// This file has the commands that change which fleet this machine is in, or which voters it follows.
// After a recovery, the other machines follow the new voter once an operator has signed a confirmation with its key.

// Join joins a fleet with the invite that pacectl has stored in the state directory.
// Unless r.NoWait is set, it waits for the fleet's answer.
func (b *Backend) Join(ctx context.Context, _ api.Sender, r api.JoinOptions) (api.Done, error) {
	return b.done(b.Finder.Join(ctx, r))
}

// PreviewLeave serves an operator who cannot read the executor's folder.
func (b *Backend) PreviewLeave(ctx context.Context, _ api.Sender, _ api.None) (api.LeavePreview, error) {
	found, err := b.RolloutAgent.SecretFiles(ctx)
	if err != nil {
		return api.LeavePreview{}, api.Busy(err.Error(), "Run the command again.")
	}
	return api.LeavePreview{SecretFiles: found}, nil
}

// PreviewRecovery says what Recover would do.
func (b *Backend) PreviewRecovery(ctx context.Context, _ api.Sender, _ api.None) (api.RecoverPreview, error) {
	preview, err := recovery.Preview(ctx, b.Manager)
	if err != nil {
		return api.RecoverPreview{}, err
	}
	return *preview, nil
}

// Recover makes this machine the only voter of its fleet.
func (b *Backend) Recover(ctx context.Context, _ api.Sender, r api.RecoverRequest) (api.Done, error) {
	return b.done(recovery.Recover(ctx, b.Manager, r.FleetID))
}

// FollowRecovery follows the machine that has recovered the fleet.
func (b *Backend) FollowRecovery(ctx context.Context, _ api.Sender, r api.RecoveredLeader) (api.Done, error) {
	return b.done(b.Recovery.Follow(ctx, r.Key, r.Endpoint))
}

// SurveyRecovery says which machines follow a voter.
func (b *Backend) SurveyRecovery(ctx context.Context, _ api.Sender, r api.ConfirmedVoter) (api.RecoverySurvey, error) {
	return b.Recovery.Survey(ctx, r.Key)
}

// ConfirmRecovery saves a signed confirmation, and offers it to all machines.
func (b *Backend) ConfirmRecovery(ctx context.Context, _ api.Sender, r api.ConfirmRequest) (api.None, error) {
	return api.None{}, b.Recovery.Confirm(ctx, r)
}

// done wraps a result's text in an answer, with the current revision of the fleet's state. It passes err through.
func (b *Backend) done(text string, err error) (api.Done, error) {
	if err != nil {
		return api.Done{}, err
	}
	return api.Done{V: api.DocumentVersion, Text: text, Revision: b.Manager.View().Revision()}, nil
}
