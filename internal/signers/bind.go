package signers

// This file has the executor bind the keys that came without a fleet, such as those of an image, to this machine's
// fleet. They then do not count in a fleet that the machine joins later.

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pace-node/internal/util/async"
)

const (
	// bindTimeout is how long the executor may take to bind the keys.
	bindTimeout = 8 * time.Second
	// rootUnitExit is how long an idle root unit needs to exit. After an upgrade, only then does the new version start.
	rootUnitExit = 7 * time.Second
)

// bindState is this machine's last try to bind its keys. The lock is held during a whole try.
type bindState struct {
	sync.Mutex
	fleet atomic.Value // the fleet's id at that time
	// bound has the keys that still look unbound after a success, because root keeps the result where the node cannot
	// read it. They must not start the root unit again and again.
	bound []string
}

// isInNewFleet reports whether this machine is in a fleet for good, and has not tried to bind its keys to that fleet.
func (s *Service) isInNewFleet() bool {
	fleetID, established := s.node.Fleet()
	return established && s.bind.fleet.Load() != fleetID
}

// keepKeysBound binds the keys when the machine enters a fleet, and later those that somebody adds with an editor.
func (s *Service) keepKeysBound(ctx context.Context, when whenToTry) {
	if when == tryAgain || s.isInNewFleet() {
		_ = s.bindKeys(ctx) // After a failure, Loop retries.
	}
}

// BindKeysBeforeLeaving binds the keys a last time. After an error, the machine must stay in its fleet for now,
// because nothing else says which fleet those keys came with.
func (s *Service) BindKeysBeforeLeaving(ctx context.Context) error {
	if s.bindKeys(ctx) == nil {
		return nil
	}
	async.Sleep(ctx, rootUnitExit)
	return s.bindKeys(ctx)
}

// bindKeys limits the keys that have no fleet yet to this machine's fleet, if the machine is in one for good.
func (s *Service) bindKeys(ctx context.Context) error {
	s.bind.Lock()
	defer s.bind.Unlock()

	// Read the keys first. A key that somebody adds after the machine has left must not get the old fleet.
	unbound, _ := s.cfg.Home.UnboundKeys() // While a file is damaged, no key counts. That must not stop a move.
	fleetID, established := s.node.Fleet()
	if !established {
		return nil
	}
	if s.bind.fleet.Swap(fleetID) != fleetID {
		s.bind.bound = nil
	}
	if len(unbound) == 0 || slices.Equal(unbound, s.bind.bound) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, bindTimeout)
	defer cancel()
	if err := s.cfg.Executor.BindKeys(ctx, fleetID); err != nil {
		return fmt.Errorf("%w. To go on without that key, run: sudo pacectl trust --remove %s", err, unbound[0])
	}
	s.bind.bound, _ = s.cfg.Home.UnboundKeys()
	return nil
}
