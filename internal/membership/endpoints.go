package membership

// This file decides at which endpoints to dial a member, and remembers the endpoints that have worked.

import (
	"cmp"
	"slices"

	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/transport"
)

// maxDials limits how many endpoints of one member are tried in a row, so that the next voter is tried soon.
const maxDials = 4

// NoteDialed remembers the endpoint at which a session with a member was opened.
func (m *Manager) NoteDialed(s *transport.Session) {
	if s.Dialed() != "" {
		m.peers.noteWorking(s.Peer(), s.Dialed())
	}
}

func (c *peerCache) noteWorking(key identity.PublicKey, endpoint string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dialed[key] = endpoint
}

// EndpointsOf returns where to try a member's fleet port, best first.
// Some endpoints are guesses. That is safe, because a connection fails unless the machine there has the member's key.
func (m *Manager) EndpointsOf(member fleet.Member) []string {
	proven, source := m.finder.Lookup(member.ID) // from the member's recent discovery proof, if there is one
	cache := &m.peers
	cache.mu.Lock()
	defer cache.mu.Unlock()

	// First comes the member's newest announced endpoint, then the one that worked last, then the fleet's record of it.
	all := []string{cmp.Or(proven.Fleet, member.Endpoints.Fleet), cache.dialed[member.Key], member.Endpoints.Fleet}
	// A machine on two networks may be reachable only at the address that its discovery proof came from.
	if source.IsValid() {
		all = append(all, formation.AtSource(proven.Fleet, source))
	}
	return firstEndpoints(all, maxDials)
}

// RouteToLeader returns where this machine reaches the leader. That may not be where other machines reach it.
func (m *Manager) RouteToLeader(status *Status) string {
	session := m.Hub.ByKey(status.Leader.Key)
	if session == nil {
		return status.Leader.Endpoint
	}

	// If the leader has dialed this machine, the session's source address may be that of a NAT router. So use that
	// address only if dialing it has worked before. Otherwise use the endpoint that this machine has dialed for the
	// session, or else the one that the leader announces.
	m.peers.mu.Lock()
	defer m.peers.mu.Unlock()
	source := formation.AtSource(status.Leader.Endpoint, session.RemoteAddr().Addr())
	workedBefore := source == m.peers.dialed[session.Peer()] || slices.Contains(m.peers.remembered, source)
	if session.Inbound() && workedBefore {
		return source
	}
	return cmp.Or(session.Dialed(), status.Leader.Endpoint)
}

// raftEndpointsOf returns where to try a voter's consensus port, best first.
func (m *Manager) raftEndpointsOf(voter fleet.Member) []string {
	proven, _ := m.finder.Lookup(voter.ID)
	fleetEndpoints := m.EndpointsOf(voter)
	var announced string
	if session := m.Hub.ByKey(voter.Key); session != nil {
		hello := session.Hello()
		fleetEndpoints = slices.Insert(fleetEndpoints, 0, session.RemoteAddr().String(), hello.Endpoints.Fleet)
		announced = hello.Endpoints.Raft
	}

	// The state gets a new port only through a leader, and no beacon crosses a router. So the Hello's port counts too.
	port := raftPortOf(cmp.Or(proven.Raft, announced, voter.Endpoints.Raft))

	// A host that has the voter's fleet port probably has its consensus port too.
	all := []string{proven.Raft, voter.Endpoints.Raft}
	for _, known := range append([]string{voter.Endpoints.Raft}, fleetEndpoints...) {
		all = append(all, endpoint(hostOf(known), port))
	}

	// Another voter may announce this machine's own endpoint, as in Vagrant. Each dial there would log two refusals.
	// An endpoint from --advertise stays, because it may belong to a router that forwards it to the other voter.
	if m.address.fixedHost == "" {
		own := m.Status().Endpoints.Raft
		all = slices.DeleteFunc(all, func(candidate string) bool { return candidate == own })
	}
	return firstEndpoints(all, maxDials)
}

// remember puts into rec where the next start should look for these voters.
func (c *peerCache) remember(rec *statedir.Record, voters []fleet.Member) {
	c.mu.Lock()
	defer c.mu.Unlock()

	var all, older []string
	rec.Reached = map[identity.PublicKey]string{}
	for _, voter := range voters {
		all = append(all, c.dialed[voter.Key], voter.Endpoints.Fleet)
		if c.dialed[voter.Key] == "" { // Not reached yet, so keep the older endpoints: one may still work.
			older = c.remembered
		} else {
			rec.Reached[voter.Key] = c.dialed[voter.Key]
		}
	}
	rec.Remembered = firstEndpoints(append(all, older...), formation.MaxRemembered)
	if len(rec.Reached) == 0 {
		rec.Reached = nil // An empty map would count as a change of the record.
	}
}

// firstEndpoints returns the first n endpoints that are valid and distinct.
func firstEndpoints(all []string, n int) (first []string) {
	for _, candidate := range all {
		if len(first) >= n {
			break
		}
		if wire.ValidEndpoint(candidate) && !slices.Contains(first, candidate) {
			first = append(first, candidate)
		}
	}
	return first
}
