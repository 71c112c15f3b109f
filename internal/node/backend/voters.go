package backend

import (
	"context"
	"sync"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
)

// GetPromotion tells the leader how far this machine is on its way to becoming a voter.
func (b *Backend) GetPromotion(context.Context, api.Sender, api.None) (fleet.PromotionReport, error) {
	return b.Manager.PromotionReport(), nil
}

// TryVoter tells the leader which ports of another voter this voter reaches.
// For the fleet port, an open session is enough, because either voter can use it.
func (b *Backend) TryVoter(ctx context.Context, _ api.Sender, r api.MachineRef) (api.ReachedPorts, error) {
	voter, _ := b.Manager.View().Member(r.ID)
	var reached api.ReachedPorts
	var dials sync.WaitGroup
	dials.Go(func() { reached.FleetPort = b.Manager.Online(voter) || b.Manager.ReachesFleetPort(ctx, r.ID) })
	dials.Go(func() { reached.RaftPort = b.Manager.ReachesRaftPort(ctx, r.ID) })
	dials.Wait()
	return reached, nil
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
