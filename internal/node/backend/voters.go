package backend

import (
	"cmp"
	"context"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
)

// GetPromotion tells the leader how far this machine is on its way to becoming a voter.
func (b *Backend) GetPromotion(context.Context, api.Sender, api.None) (fleet.PromotionReport, error) {
	return b.Manager.PromotionReport(), nil
}

// TryVoter tells the leader which ports of a voter this machine reaches.
func (b *Backend) TryVoter(ctx context.Context, _ api.Sender, r api.VoterTrial) (api.ReachedPorts, error) {
	return b.Manager.TryVoter(ctx, r)
}

// WatchVoter answers once a voter's fleet port, which TryVoter has reached, takes no more connections.
func (b *Backend) WatchVoter(ctx context.Context, from api.Sender, r api.VoterWatch) (api.None, error) {
	sender, _ := b.Manager.View().ByKey(from.Key)
	return api.None{}, b.Manager.AwaitClosedPort(ctx, cmp.Or(r.ID, sender.ID))
}

// GetDigest returns a hash of this voter's state, for the leader to compare.
func (b *Backend) GetDigest(ctx context.Context, _ api.Sender, r api.DigestRequest) (api.StateDigest, error) {
	return b.Manager.Status().Replica.DigestAt(ctx, r.Revision)
}

// GetRoster returns the voters, and the sender's own entry.
func (b *Backend) GetRoster(_ context.Context, from api.Sender, _ api.None) (wire.Roster, error) {
	status := b.Manager.Status()
	member, _ := status.Fleet.ByKey(from.Key)
	roster := status.Fleet.Roster(member.ID)
	if status.HasLeader() {
		roster.Leader = status.Leader.ID
	}
	return roster, nil
}
