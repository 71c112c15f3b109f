package formation

import (
	"cmp"
	"slices"
	"time"

	"pace-node/internal/identity"
	"pace-node/internal/limit"
	"pace-node/internal/wire"
)

const (
	// maxChain limits how many pending machines are followed from the target.
	maxChain      = 8
	maxTargetKeys = 8
	// targetSilent is the time without a signed answer after which any member may name the leader.
	targetSilent = 2 * time.Minute
)

// probeRate limits the probes that other machines can cause.
var probeRate = limit.Rate{Burst: 8, Every: time.Second}

// probe is a fetch that finds out where the join request should go. Only one runs at a time.
type probe struct {
	endpoint string
	redirect bool    // the endpoint comes from an unsigned redirect
	chain    []Fleet // the pending machines that led here, starting with the target
}

// targetOf returns where to send a join request for f. The endpoint is empty if there is no way to reach the fleet.
func (m *Machine) targetOf(f Fleet) *Target {
	t := &Target{FleetID: f.FleetID, Created: f.Created, State: f.State, Origin: f.Origin,
		LeaderID: f.Leader.ID, Endpoint: f.Leader.Endpoint}
	keys := []identity.PublicKey{f.Leader.Key, f.SpeakerKey}
	if t.Endpoint == "" { // The speaker will redirect once it knows the leader.
		t.LeaderID, t.Endpoint = f.Speaker, f.SpeakerEndpoint
		slices.Reverse(keys)
	}
	t.Keys = slices.DeleteFunc(slices.Compact(keys), func(key identity.PublicKey) bool {
		return key.Check() != nil || !m.pin.Allows(f.FleetID, key)
	})

	if t.LeaderID == f.Speaker || f.fromLeader() {
		heardAt := cmp.Or(f.dialed, AtSource(f.SpeakerEndpoint, f.From.Addr()))
		t.Endpoint = cmp.Or(t.Endpoint, heardAt)
		if heardAt != t.Endpoint {
			t.Fallback = heardAt
		}
	}
	return t
}

// fleet describes the target in a warning.
func (t *Target) fleet() Fleet {
	return Fleet{FleetID: t.FleetID, Created: t.Created, State: t.State, Origin: t.Origin,
		Leader: wire.Leader{ID: t.LeaderID, Endpoint: t.Endpoint}}
}

// trackTarget uses a summary to keep the join request aimed at a leader.
// Anybody can claim a fleet's id, so only the target's own keys can move a request that is being answered.
func (m *Machine) trackTarget(f Fleet) {
	t, r := m.own.Target, &m.request
	var finished probe
	if r.probe != nil && r.probe.endpoint == f.dialed {
		finished, r.probe = *r.probe, nil
	}

	switch {
	case finished.redirect:
		m.followRedirect(f)
	case finished.chain != nil || slices.Contains(t.Keys, f.SpeakerKey):
		m.follow(f, finished.chain)
	case f.FleetID != t.FleetID || f.State == wire.StatePending:
	case m.pin.HasKey(f.SpeakerKey) || m.now.Sub(r.lastAnswer) >= targetSilent:
		m.updateLeader(f)
	case f.Leader.Endpoint != "" && (f.Leader.ID != t.LeaderID || f.Leader.Endpoint != t.Endpoint):
		r.successor = &f
		if r.open && r.answered { // The stream stays open for a while after the target loses power.
			m.probeTarget()
		}
	}
}

// followRedirect takes the summary of the machine that a redirect named.
// A redirect is unsigned, so it cannot end the request. Only the target's own summary can.
func (m *Machine) followRedirect(f Fleet) {
	switch {
	case m.isOwn(f) || f.State == wire.StatePending:
		m.probeTarget()
	case f.FleetID == m.own.Target.FleetID:
		if m.checkPin(f) {
			m.aimAt(f)
			m.openRequest(m.request.redirects + 1)
		}
	case !m.checkPin(f) || m.avoids(f.FleetID):
		m.probeTarget()
	default:
		m.follow(f, nil)
	}
}

// follow takes a summary of the target, or of the machine that a chain of pending machines leads to.
func (m *Machine) follow(f Fleet, chain []Fleet) {
	switch {
	case f.SpeakerKey == m.own.Key && chain != nil:
		m.breakCycle(chain)
	case m.isOwn(f):
	case f.State == wire.StatePending:
		visited := slices.ContainsFunc(chain, func(other Fleet) bool { return other.FleetID == f.FleetID })
		chain = append(chain, f)
		if names(f.Pointer, m.own.NodeID, m.own.Key) {
			m.breakCycle(chain)
		} else if !visited && len(chain) <= maxChain {
			m.startProbe(probe{endpoint: f.Pointer.Endpoint, chain: chain})
		}
	case f.FleetID == m.own.Target.FleetID:
		m.updateLeader(f)
	case !m.checkPin(f) || m.avoids(f.FleetID):
		m.move(TargetClosed, Action{})
	default:
		if t := m.targetOf(f); t.Endpoint != "" {
			m.move(TargetYielded, Action{Target: t})
		}
	}
}

// breakCycle handles machines that wait for each other. The one that wins every tie-break stops asking.
func (m *Machine) breakCycle(others []Fleet) {
	if !slices.ContainsFunc(others, func(f Fleet) bool { return winsTieBreak(m.own, f, m.pin) }) {
		m.move(TargetPendingHere, Action{})
	}
}

// updateLeader takes a newer summary of the target's fleet, and asks again if the leader has changed.
func (m *Machine) updateLeader(f Fleet) {
	m.request.successor = nil
	if m.checkPin(f) && m.aimAt(f) && !m.seedsDelayResume() {
		m.openRequest(0)
	}
}

// aimAt points the target at the leader that f names, and reports whether that is another machine.
func (m *Machine) aimAt(f Fleet) (changed bool) {
	t, next := m.own.Target, m.targetOf(f)
	if next.Endpoint == "" {
		return false
	}
	if changed = next.LeaderID != t.LeaderID; changed {
		m.request.failures, m.request.unanswered = 0, 0
	}
	if changed || next.Endpoint != t.Endpoint || next.Fallback != "" {
		t.Fallback = next.Fallback
	}
	for _, key := range t.Keys {
		if len(next.Keys) < maxTargetKeys && !slices.Contains(next.Keys, key) {
			next.Keys = append(next.Keys, key)
		}
	}
	t.LeaderID, t.Endpoint, t.State, t.Keys = next.LeaderID, next.Endpoint, next.State, next.Keys
	return changed
}

func (m *Machine) probeTarget() { m.startProbe(probe{endpoint: m.own.Target.Endpoint}) }

// startProbe starts p unless another probe is running. A chain counts against the rate limit only once.
func (m *Machine) startProbe(p probe) {
	r := &m.request
	if r.probe == nil && p.endpoint != "" && (len(p.chain) > 1 || r.probeBudget.Take(m.now, probeRate)) {
		r.probe = &p
		m.fetch(p.endpoint, OriginBeacon, identity.PublicKey{})
	}
}

// probeFailed counts the target as lost if it is unreachable at all of its addresses.
func (m *Machine) probeFailed(endpoint string) {
	t, r := m.own.Target, &m.request
	if !m.requesting() || r.probe == nil || r.probe.endpoint != endpoint {
		return
	}
	r.probe = nil
	switch endpoint {
	case cmp.Or(t.Fallback, t.Endpoint):
		r.unanswered = lostAfter
	case t.Endpoint:
		m.startProbe(probe{endpoint: t.Fallback})
	}
}
