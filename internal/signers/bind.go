package signers

// This file has the executor bind the keys that came without a fleet, such as those of an image, to this machine's
// fleet. They then do not count in a fleet that the machine joins later.

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// bindTimeout is how long the executor may take to bind the keys. A machine that leaves its fleet waits for that.
const bindTimeout = 8 * time.Second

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
		// The next try repeats a failure. It is normal while the root unit of the previous version still runs.
		_ = s.BindKeys(ctx)
	}
}

// BindKeys limits the keys that have no fleet yet to this machine's fleet, if the machine is in one for good.
// Call it before the machine leaves that fleet.
func (s *Service) BindKeys(ctx context.Context) error {
	s.bind.Lock()
	defer s.bind.Unlock()

	// Read the keys first. A key that somebody adds after the machine has left must not get the old fleet.
	unbound, err := s.cfg.Home.UnboundKeys()
	fleetID, established := s.node.Fleet()
	if !established {
		return nil
	}
	if s.bind.fleet.Swap(fleetID) != fleetID {
		s.bind.bound = nil
	}
	if err != nil || len(unbound) == 0 || slices.Equal(unbound, s.bind.bound) {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, bindTimeout)
	defer cancel()
	if err := s.cfg.Executor.BindKeys(ctx, fleetID); err != nil {
		return err
	}
	s.bind.bound, _ = s.cfg.Home.UnboundKeys()
	return nil
}
