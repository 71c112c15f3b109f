package rollouts

import (
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/rollout/plan"
)

// This file lets the hosts of a storm drift, and has the rules for their repairs. Every push of a storm has --repair.

// driftAndRepair edits files on some hosts, and causes faults during their repairs. All files must come back.
// A person retries only the repairs that a fault has made fail, which would otherwise wait for an hour.
func (s *storm) driftAndRepair() {
	drifted := slices.DeleteFunc(slices.Clone(s.hosts), func(*host) bool { return s.random.IntN(3) == 0 })
	if len(drifted) == 0 {
		return
	}
	s.note("drift on", len(drifted), "hosts")
	s.drift(drifted...)
	otherRules := s.always
	s.always = func() {
		otherRules()
		s.checkRepairs()
	}

	time.Sleep(6 * time.Minute) // No repair starts sooner, and checking the rules at each tick is slow.
	s.until(2*patience, func() bool { return slices.ContainsFunc(drifted, (*host).isRepairing) })
	s.occupy()
	s.rage()

	s.until(time.Hour, func() bool {
		s.wait(5 * time.Second)
		leader := s.leader()
		if len(s.faults) > 0 || !leader.Running() || !leader.Leads() {
			return false
		}

		for _, h := range s.hosts {
			if attempt := leader.Entry(h.Machine).Deployment; attempt.State.Failed() && !attempt.Again {
				s.Logf("a person retries %s: %s", h.Name, attempt.Error)
				_ = leader.Do(api.Reapply.With(api.MachineRef{ID: h.ID()}))
			}
		}
		damaged := func(h *host) bool { return s.status(h).Configuration != plan.UpToDate || h.hasDrifted() }
		return !slices.ContainsFunc(s.hosts, damaged)
	})
}

func (h *host) isRepairing() bool {
	status := h.onDisk()
	return status.Repair && status.Phase.Running()
}

// checkRepairs checks that no repair reverts or counts against a change, and that each group has one at a time.
func (s *storm) checkRepairs() {
	const sinceFault = 6 * time.Minute // A host that was missing has given up its position.

	repairing := map[string]*host{}
	for _, h := range s.hosts {
		status := h.onDisk()
		if !status.Repair {
			continue
		}

		if status.Phase == executor.Reverting || status.Reverted {
			s.Fatalf("the repair of %s reverts", h.Name)
		}
		if r := s.leader().View().Rollout(); r != nil && r.HasFailure(h.ID()) {
			s.Fatalf("the repair of %s counts against the push", h.Name)
		}

		undisturbed := s.victims[h] == 0 || s.calmFor(sinceFault, h)
		if !status.Phase.Running() || !undisturbed {
			continue
		}
		if other := repairing[s.roles[h]]; other != nil {
			s.Fatalf("%s and %s are repaired at once", h.Name, other.Name)
		}
		repairing[s.roles[h]] = h
	}
}
