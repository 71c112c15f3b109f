package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pace-node/internal/util/async"
)

// This file decides whether a bundle's scripts may read the configuration on disk.

const (
	// recordTimeout is how long the leader may take to record a configuration that it has delivered.
	recordTimeout = 10 * time.Second
	recordPoll    = 20 * time.Millisecond
)

// Verify returns an error unless the configuration on disk is whole, is from this fleet, and has the digest from the
// leader's order. It waits for a running step.
//
// A renewal can overtake that order. Verify then also waits until the leader has recorded the renewal, because the
// leader would otherwise blame this machine for the refusal.
func (a *Agent) Verify(ctx context.Context, digest string) error {
	a.disk <- struct{}{}
	current, err := a.store.verify(currentDir)
	<-a.disk

	switch {
	case err != nil:
		return fmt.Errorf("its values are damaged, and it waits for a new copy: %w", err)
	case current.FleetID != a.node.View().FleetID():
		return errors.New("its values are not from this fleet, and it waits for new ones")
	case current.Digest != digest:
		a.awaitRecordOtherThan(ctx, digest)
		return errors.New("its values are not those that the leader expects. The leader retries by itself")
	}
	return nil
}

// awaitRecordOtherThan waits until the fleet's state has another digest for this machine, or for recordTimeout.
func (a *Agent) awaitRecordOtherThan(ctx context.Context, digest string) {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	for {
		self, _ := a.node.View().Member(a.node.ID())
		if self.Provision.ConfigDigest != digest || !async.Sleep(ctx, recordPoll) {
			return
		}
	}
}
