package formation

import (
	"slices"
	"time"

	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

// A typed seed is an address that the administrator gave with --fleet-seed, unlike a remembered or DNS seed.

// prefersSeed reports whether typed seeds decide which fleet is asked. A pin or a dissolve order already names one.
func (m *Machine) prefersSeed() bool {
	return m.pin == nil && (m.own.Mode != Pending || m.own.OldCluster == "")
}

// resolveSeeds records where the summary from endpoint leads each typed seed.
// If the seed is itself waiting to join a fleet, that fleet counts as the seed's fleet.
func (m *Machine) resolveSeeds(now time.Time, f Fleet, endpoint string) {
	for _, s := range m.seeds {
		direct := endpoint == s.Endpoint
		if !s.typed || endpoint == "" || !direct && endpoint != s.pointer {
			continue
		}
		if direct && s.pointer != f.Pointer.Endpoint {
			s.resolved, s.target, s.pointer = false, nil, f.Pointer.Endpoint
		}
		switch {
		case f.Cluster == m.own.Cluster || m.own.pointsHere(f.Pointer):
			s.resolved, s.target = true, nil
		case f.State != wire.StatePending:
			s.resolved, s.target = true, m.targetOf(f, endpoint, now)
			s.target.Origin = OriginSeed
		case !direct: // The seed's target is pending too. Wait until the seed has followed that chain.
			s.resolved, s.target = false, nil
		default:
			// Another typed seed is asked in its turn. Asking it here would loop if two point at each other.
			if other := m.seed(s.pointer); other == nil || !other.typed {
				m.ask(now, s.pointer, OriginSeed, identity.PublicKey{})
			}
		}
	}
}

// awaitsSeed reports whether a typed seed is unresolved and the wait that began at since is still running.
func (m *Machine) awaitsSeed(now, since time.Time) bool {
	return now.Sub(since) < TypedSeedWait &&
		slices.ContainsFunc(m.seeds, func(s *seedState) bool { return s.typed && !s.self && !s.resolved })
}

// delaysChoice reports whether a solitary machine must not ask its best candidate yet.
func (m *Machine) delaysChoice(now time.Time, best *sighting) bool {
	if best == nil || best.Origin == OriginSeed || !m.prefersSeed() {
		return false
	}
	// A timeout at a seed's fleet is retried, not replaced: a stranger can cause one by filling the waiting list.
	for cluster, at := range m.abandoned {
		if s := m.fleets[cluster]; s != nil && s.Origin == OriginSeed && s.State != wire.StatePending &&
			now.Sub(at) < AbandonHold {
			return true
		}
	}
	return m.awaitsSeed(now, m.choosingSince())
}

// choosingSince returns when a solitary machine's wait for its typed seeds began.
// It counts from the first proof, because this machine's own link may come up long after the start.
func (m *Machine) choosingSince() time.Time { return later(m.firstProof, m.lastMove) }

// delaysResume reports whether a join request from before the restart must wait for the typed seeds.
func (m *Machine) delaysResume(now time.Time) bool {
	return m.resuming && m.prefersSeed() && !m.asksSeedFleet() && m.awaitsSeed(now, m.started)
}

// leadsTo reports whether t came from a typed seed and this seed still names its fleet.
func (s *seedState) leadsTo(t *Target) bool {
	return s.target != nil && t != nil && t.Origin == OriginSeed && t.Cluster == s.target.Cluster
}

// asksSeedFleet reports whether the join request already goes to a typed seed's fleet.
func (m *Machine) asksSeedFleet() bool {
	return slices.ContainsFunc(m.seeds, func(s *seedState) bool { return s.leadsTo(m.own.Target) })
}

// waitsAt reports whether the join request goes to the seed itself, which makes polling the seed needless.
func (m *Machine) waitsAt(s *seedState) bool {
	t := m.own.Target
	return s.leadsTo(t) && !m.lost() && (s.Endpoint == t.Endpoint || s.Endpoint == t.Fallback)
}

// switchToSeed moves the join request to a typed seed's fleet, and reports whether a move began.
func (m *Machine) switchToSeed(now time.Time) bool {
	if !m.prefersSeed() || !m.seedsSettled() || m.asksSeedFleet() {
		return false
	}
	for _, s := range m.seeds {
		if s.target == nil || s.target.Endpoint == "" || m.held(now, s.target.Cluster) {
			continue
		}
		// The endpoint must match too: any beacon can claim the fleet's id.
		if t := m.own.Target; t.Cluster == s.target.Cluster && t.Endpoint == s.target.Endpoint {
			t.Origin, t.Fallback, t.Keys = OriginSeed, s.target.Fallback, slices.Clone(s.target.Keys)
			return false
		}
		return m.begin(now, SeedAnswered, Action{Target: s.target.clone()})
	}
	return false
}

// forgetSeedAnswers drops the answers that a move made stale, so that they cannot undo the move.
func (m *Machine) forgetSeedAnswers() {
	for _, s := range m.seeds {
		if !s.leadsTo(m.own.Target) {
			s.target = nil
		}
		s.resolved = s.resolved && m.own.Mode == Pending
	}
}
