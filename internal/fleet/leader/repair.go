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
)

const (
	mergeRetry = time.Minute
	// recoveryNotice is the pause between two rounds of telling absent members about a recovery.
	recoveryNotice = 30 * time.Second
)

// mergeSplits orders this fleet to merge into an older one, if one of its voters vouches for that fleet.
func (t *Term) mergeSplits(ctx context.Context) {
	for p := range t.m.Watch(ctx) {
		witnesses := t.finder.Witnesses()
		if len(witnesses) == 0 {
			continue
		}

		for _, witness := range witnesses {
			err := t.orderMerge(ctx, witness)
			if err == nil || ctx.Err() != nil {
				break
			}
			t.m.Limited.Warn("merge", "A voter is in another fleet. Not merging into that fleet",
				"voter", p.NameOf(witness.Speaker), "error", api.Sentence(err.Error()))
		}
		limit.Sleep(ctx, mergeRetry)
	}
}

// orderMerge asks a voter about its other fleet. The order holds only what the voter signed in that one answer.
func (t *Term) orderMerge(ctx context.Context, witness formation.Fleet) error {
	m := t.m
	other, err := t.askWitness(ctx, witness)
	if err != nil {
		return fmt.Errorf("cannot reach the voter: %w", err)
	}
	if merge := m.View().Merging(); merge != nil && merge.Survivor == other.FleetID {
		return nil
	}
	if err := formation.CheckMerge(m.Now().Own, other, m.Pin); err != nil {
		return err
	}

	// Every member will go to the other leader's address, so it must work.
	leader := other.Leader
	key := identity.PublicKey(leader.Key)
	reached, err := m.FetchSummary(ctx, leader.Endpoint, &key, formation.OriginBeacon)
	if err != nil {
		return fmt.Errorf("cannot reach the other fleet's leader: %w", err)
	}
	if reached.FleetID != other.FleetID || reached.Leader.Key != leader.Key {
		return errors.New("the other fleet's leader has changed")
	}

	p := m.Now()
	order := fleet.SignMerge(p.FleetID, other.FleetID, leader.ID, key, leader.Endpoint, m.ID, m.Key)
	if _, err := m.Propose(ctx, fleet.MergeInto(order.Append(nil), p.Key.String(), time.Now().Unix())); err != nil {
		return err
	}
	m.Log.Warn("The fleet is split. This part will merge into the fleet "+api.ShortID(other.FleetID), "event", "split",
		"survivor", api.Word(other.FleetID), "shown-by", api.Word(other.Speaker), "key", other.SpeakerKey.String())
	return nil
}

// askWitness fetches a voter's summary, and requires that voter's key.
func (t *Term) askWitness(ctx context.Context, witness formation.Fleet) (formation.Fleet, error) {
	answer, err := t.m.FetchSummary(ctx, witness.SpeakerEndpoint, &witness.SpeakerKey, formation.OriginBeacon)
	heardAt := formation.AtSource(witness.SpeakerEndpoint, witness.From.Addr())
	if err != nil && heardAt != witness.SpeakerEndpoint {
		return t.m.FetchSummary(ctx, heardAt, &witness.SpeakerKey, formation.OriginBeacon)
	}
	return answer, err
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
