package leader

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/identity"
	"pace-node/internal/join/formation"
	"pace-node/internal/limit"
	"pace-node/internal/wire"
)

const (
	mergeRetry = time.Minute
	// recoveryNotice is the pause between two rounds of telling absent members about a recovery.
	recoveryNotice = 30 * time.Second
)

// mergeSplits orders this fleet to merge into an older one, if that one holds the key of one of its voters.
func (t *Term) mergeSplits(ctx context.Context) {
	for p := range t.m.Watch(ctx) {
		other, split := t.finder.MergeTarget()
		if d := p.Fleet.Merging(); !split || d != nil && d.Survivor == other.FleetID {
			continue
		}
		if err := t.orderMerge(ctx, other); err != nil && ctx.Err() == nil {
			t.m.Log.Warn("The fleet is split and cannot merge yet. Retrying",
				"survivor", api.Word(other.FleetID), "error", api.Sentence(err.Error()))
		}
		limit.Sleep(ctx, mergeRetry)
	}
}

// orderMerge first asks the other leader itself, because every member will go to its address.
func (t *Term) orderMerge(ctx context.Context, seen formation.VisibleFleet) error {
	m, key := t.m, identity.PublicKey(seen.Leader.Key)
	other, err := m.FetchSummary(ctx, seen.Leader.Endpoint, &key, formation.OriginBeacon)
	if err != nil {
		return fmt.Errorf("cannot reach the other fleet's leader: %w", err)
	}
	if other.FleetID != seen.FleetID || other.State != wire.StateEstablished ||
		other.Leader.Key != seen.Leader.Key || other.Leader.Endpoint == "" {
		return errors.New("the other fleet's leader has changed")
	}
	p := m.Now()
	other.Evidence = p.SplitEvidence(seen.Witness, seen.WitnessKey) // The key may be revoked by now.
	if formation.Classify(p.Own, other, other.Evidence, m.Pin) != formation.TieBreakYield {
		return errors.New("the evidence of the split is no longer valid")
	}
	order := fleet.SignMerge(p.FleetID, other.FleetID, other.Leader.ID, key, other.Leader.Endpoint, m.ID, m.Key)
	if _, err := m.Propose(ctx, fleet.MergeInto(order.Append(nil), p.Key.String(), time.Now().Unix())); err != nil {
		return err
	}
	m.Log.Warn("The fleet is split. This part will merge into the fleet "+api.ShortID(other.FleetID), "event", "split",
		"survivor", api.Word(other.FleetID), "shown-by", api.Word(seen.Witness), "key", seen.WitnessKey.String())
	return nil
}

// announceRecovery introduces a recovered fleet's leader to the members that do not follow it yet.
// They dial only the old voters, so they would never hear of the recovery.
func (t *Term) announceRecovery(ctx context.Context) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for epoch := t.raft.View().Epoch(); epoch > 0 && ctx.Err() == nil; limit.Sleep(ctx, recoveryNotice) {
		for member := range t.m.View().Members() {
			if member.ID == t.m.ID || t.m.Follows(member) {
				continue
			}
			calls.Go(func() { _, _ = t.m.Connect(ctx, member) }) // It fails until that member follows.
			if !limit.Sleep(ctx, time.Second) {
				return
			}
		}
	}
}
