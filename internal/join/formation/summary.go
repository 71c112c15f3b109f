package formation

import (
	"slices"
	"time"

	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

// DialTimeout limits a dial, a summary fetch or a DNS lookup.
const DialTimeout = 3 * time.Second

// fetch is a running ActFetchSummary.
type fetch struct {
	Seed
	requireKey identity.PublicKey
	deadline   time.Time
}

// fetch asks an endpoint for its summary. If a fetch is already running there, its result serves both purposes.
func (m *Machine) fetch(endpoint string, origin Origin, requireKey identity.PublicKey) {
	if running := first(m.fetches, func(f *fetch) bool { return f.Endpoint == endpoint }); running != nil {
		running.Origin = min(running.Origin, origin)
		return
	}
	deadline := m.now.Add(DialTimeout + time.Second) // The caller's own timeout has the better error text.
	m.wakeAt(deadline)
	m.fetches = append(m.fetches, &fetch{Seed{endpoint, origin}, requireKey, deadline})
	m.emit(Action{Kind: ActFetchSummary, Endpoint: endpoint, Origin: origin, RequireKey: requireKey})
}

// takeFetch removes and returns the running fetch of an endpoint, or nil.
func (m *Machine) takeFetch(endpoint string) *fetch {
	f := first(m.fetches, func(f *fetch) bool { return f.Endpoint == endpoint })
	m.fetches = without(m.fetches, f)
	return f
}

func (m *Machine) expireFetches() {
	for _, f := range slices.Clone(m.fetches) {
		if m.reached(f.deadline) {
			m.fetchFailed(m.takeFetch(f.Endpoint), Event{Err: "no answer within 3 s"})
		}
	}
}

func (m *Machine) fetchFailed(f *fetch, e Event) {
	if f == nil {
		return
	}
	if m.pin != nil && !f.requireKey.IsZero() && !e.From.IsZero() && e.From != f.requireKey {
		impostor := Fleet{FleetID: m.pin.FleetID, State: wire.StateEstablished, Origin: f.Origin,
			SpeakerKey: e.From, SpeakerEndpoint: f.Endpoint}
		m.refuseByPin(impostor, WhyLeaderUnpinned, e.From)
	} else if referral := m.seeds.referrals.find(f.Endpoint); referral != nil && referral.namedBy != nil {
		m.refuseByPin(*referral.namedBy, WhyPinnedKey, referral.namedBy.SpeakerKey)
	}
	m.seedFailed(f.Endpoint, e.Err)
	m.probeFailed(f.Endpoint)
}

// handleSummary takes a proven summary from a beacon, or from a fetch of endpoint.
func (m *Machine) handleSummary(f Fleet, endpoint string) {
	f.dialed = endpoint
	m.dropUndialable(&f)
	if fetched := m.takeFetch(endpoint); fetched != nil {
		if !fetched.requireKey.IsZero() && fetched.requireKey != f.SpeakerKey {
			m.fetchFailed(fetched, Event{Err: "the machine's key is not in --fleet-id", From: f.SpeakerKey})
			return
		}
		f.Origin = fetched.Origin
	}
	if endpoint == "" {
		f.Origin = OriginBeacon
	} else {
		m.seedAnswered(f)
	}

	if !m.isOwn(f) {
		probed := m.request.probe != nil && m.request.probe.endpoint == endpoint // trackTarget checks the pin then.
		m.pinNextLeader(f)
		m.remember(f)
		switch outcome := m.classify(f); {
		case outcome == PinnedElsewhere, m.isImpostor(f) && !probed:
			m.checkPin(f)
		case outcome == FollowPointer && f.Pointer.Endpoint != "":
			m.addReferral(f.Pointer, OriginBeacon, identity.PublicKey{})
		case m.own.State() == wire.StateEstablished && f.State == wire.StateEstablished:
			m.meetEstablished(f)
		}
	}
	if m.requesting() {
		m.trackTarget(f)
	}
}

func (m *Machine) isOwn(f Fleet) bool { return f.SpeakerKey == m.own.Key || f.FleetID == m.own.FleetID }

func (m *Machine) classify(f Fleet) Outcome { return Classify(m.own, f, f.Evidence, m.pin) }

// dropUndialable removes loopback and wildcard endpoints, because dialing them would reach this machine.
func (m *Machine) dropUndialable(f *Fleet) {
	if m.cfg.LoopbackOK && f.From.Addr().Unmap().IsLoopback() {
		return
	}
	for _, endpoint := range []*string{&f.Leader.Endpoint, &f.Pointer.Endpoint, &f.SpeakerEndpoint} {
		if *endpoint != "" && wire.ReachOf(*endpoint) != wire.ReachOthers {
			*endpoint = ""
			m.counts[CountEndpointsRefused]++
		}
	}
}
