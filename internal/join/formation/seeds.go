package formation

import (
	"cmp"
	"slices"
	"time"

	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

const (
	// MaxRemembered limits the voters' endpoints that the record keeps as seeds.
	MaxRemembered = 16
	maxReferrals  = 16
	// seedPeriod is how often DNS and seeds are polled.
	seedPeriod      = time.Minute
	typedSeedPeriod = 5 * time.Second
	// pollGap is the shortest time between two polls from one list.
	pollGap = time.Second
)

// Origin is how a fleet was found.
type Origin uint8

// Origins, most preferred first.
const (
	OriginSeed       Origin = iota // a typed seed: from --fleet-seed or an invite
	OriginRemembered               // a voter of a former fleet
	OriginSRV
	OriginBeacon
)

func (o Origin) String() string {
	return [...]string{"fleet-seed", "remembered", "srv", "beacon"}[min(o, OriginBeacon)]
}

// Seed is an endpoint to fetch a summary from.
type Seed struct {
	Endpoint string
	Origin   Origin
}

// SeedStatus is a seed with its current problem, if any.
type SeedStatus struct {
	Seed
	Problem Message
}

// seeds holds all endpoints that a machine polls while it looks for a fleet.
type seeds struct {
	byOrigin [OriginBeacon + 1][]string
	invite   string
	list     pollList // built from the two fields above
	// referrals are leaders that other machines named. They have their own list, so strangers cannot delay a seed.
	referrals pollList

	srvAt     time.Time
	srvFailed bool
}

type pollList struct {
	all    []*seed
	nextAt time.Time
}

func (l *pollList) find(endpoint string) *seed {
	return first(l.all, func(s *seed) bool { return sameEndpoint(s.Endpoint, endpoint) })
}

// seed is a polled endpoint.
type seed struct {
	SeedStatus
	due      time.Time
	failures int
	tried    bool // it has answered or failed

	typed  bool // true even if it is also remembered
	answer seedAnswer

	// Only for referrals.
	leader     wire.Leader
	requireKey identity.PublicKey
	namedAt    time.Time
	namedBy    *Fleet // with requireKey: the summary of the unpinned machine that named the leader
}

// rebuild lists the seeds in dial order, without duplicates. Seeds that stay keep their state.
func (s *seeds) rebuild() {
	old, sources := s.list, s.byOrigin
	sources[OriginSeed] = append([]string{s.invite}, sources[OriginSeed]...)
	s.list.all = nil
	for _, origin := range []Origin{OriginRemembered, OriginSeed, OriginSRV} {
		for _, endpoint := range sources[origin] {
			if listed := s.list.find(endpoint); listed != nil {
				listed.typed = listed.typed || origin == OriginSeed
			} else if endpoint != "" {
				entry := cmp.Or(old.find(endpoint), &seed{})
				entry.Seed, entry.typed = Seed{endpoint, origin}, origin == OriginSeed
				s.list.all = append(s.list.all, entry)
			}
		}
	}
}

// Seeds returns the seeds in dial order.
func (m *Machine) Seeds() (out []SeedStatus) {
	for _, s := range m.seeds.list.all {
		out = append(out, s.SeedStatus)
	}
	return out
}

// addReferral polls a leader for as long as other machines name it. A full list drops its oldest entry.
func (m *Machine) addReferral(leader wire.Leader, origin Origin, requireKey identity.PublicKey) *seed {
	l := &m.seeds.referrals
	s := first(l.all, func(s *seed) bool { return s.Endpoint == leader.Endpoint && s.requireKey == requireKey })
	if s == nil {
		s = &seed{requireKey: requireKey}
		if requireKey.IsZero() { // The leader's own beacon may still make the fetch unnecessary.
			s.due = m.choice.firstProof.Add(ChoiceAfterProof)
		}
		l.all = append(l.all, s)
		l.all = l.all[max(0, len(l.all)-maxReferrals):]
	}
	s.Seed, s.leader, s.namedAt = Seed{leader.Endpoint, origin}, leader, m.now
	return s
}

func (m *Machine) pollSeeds() {
	m.poll(&m.seeds.list, func(s *seed) bool {
		needed := m.own.Mode == Solitary || m.request.lost() || s.typed && !m.waitsAt(s)
		return needed && s.Problem != LogSeedIsSelf
	})
	m.poll(&m.seeds.referrals, func(s *seed) bool {
		return m.now.Sub(s.namedAt) <= proofLife && (!s.requireKey.IsZero() || !m.choice.knows(s.leader))
	})
}

// poll fetches from the needed seed that has been due longest. Of new seeds, the typed ones come first.
func (m *Machine) poll(l *pollList, needed func(*seed) bool) {
	candidates := slices.DeleteFunc(slices.Clone(l.all), func(s *seed) bool { return !needed(s) })
	for len(candidates) > 0 {
		s := slices.MinFunc(candidates, func(a, b *seed) int {
			return cmp.Or(a.due.Compare(b.due), prefer(a.typed, b.typed))
		})
		if !m.reached(later(s.due, l.nextAt)) {
			return
		}
		origin, period := s.Origin, seedPeriod
		if s.typed {
			origin, period = OriginSeed, typedSeedPeriod
		}
		s.due, l.nextAt = m.now.Add(period), m.now.Add(pollGap)
		m.fetch(s.Endpoint, origin, s.requireKey)
	}
}

func (m *Machine) seedAnswered(f Fleet) {
	if s := m.seeds.list.find(f.dialed); s != nil {
		s.tried, s.failures = true, 0
		if f.SpeakerKey == m.own.Key {
			m.setProblem(s, LogSeedIsSelf, "")
		} else {
			s.Problem = 0
		}
	}
	m.resolveTypedSeeds(f)
}

// seedFailed brings the next poll forward, because a busy leader refuses connections only briefly.
func (m *Machine) seedFailed(endpoint, err string) {
	for _, s := range slices.Concat(m.seeds.list.all, m.seeds.referrals.all) {
		if s.Endpoint != endpoint {
			continue
		}
		s.failures++
		if retry := m.retryAt(slowRetry, s.failures); retry.Before(s.due) {
			s.due = retry
		}
	}
	if s := m.seeds.list.find(endpoint); s != nil {
		s.tried, s.answer = true, seedAnswer{}
		m.setProblem(s, LogSeedFailed, err)
	}
}

// setProblem logs a seed's problem when it changes.
func (m *Machine) setProblem(s *seed, problem Message, err string) {
	if s.Problem != problem {
		s.Problem = problem
		m.log(problem, s.Endpoint, s.Origin, err)
	}
}

// ignoreSeeds warns about typed seeds on a machine that is already in a fleet, unless they are its voters.
func (m *Machine) ignoreSeeds() {
	for _, s := range m.seeds.list.all {
		if s.Origin == OriginSeed && !s.tried {
			m.setProblem(s, LogSeedNotFollowed, "")
		}
	}
}

func (m *Machine) lookUpSRV() {
	if m.cfg.SRV && m.reached(m.seeds.srvAt) {
		m.seeds.srvAt = m.now.Add(seedPeriod)
		m.wakeAt(m.seeds.srvAt)
		m.emit(Action{Kind: ActLookupSRV})
	}
}

// handleSRV takes the result of a lookup. After a failure, the earlier seeds stay.
func (m *Machine) handleSRV(e Event) {
	if e.Err == "" {
		m.seeds.byOrigin[OriginSRV] = slices.Clone(e.Endpoints[:min(len(e.Endpoints), maxSRV)])
		m.seeds.rebuild()
	} else if !m.seeds.srvFailed {
		m.log(LogSRVFailed, e.Endpoint, OriginSRV, e.Err)
	}
	m.seeds.srvFailed = e.Err != ""
}
