package discovery

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

// Peer is a machine that claims to be in this node's fleet.
type Peer struct {
	ID         string
	Summary    wire.Summary
	Addr       netip.AddrPort
	Key        identity.PublicKey // zero without a proof
	LastBeacon time.Time
	// Authenticated means that it recently proved its current endpoints, with the key that the fleet has for it now.
	Authenticated bool
}

// current returns the machines with a valid proof, followed by those with an open challenge.
func (t *peers) current(now time.Time) []*peer {
	all := slices.Concat(slices.Collect(maps.Values(t.members)), t.strangers, t.unproven)
	return slices.DeleteFunc(all, func(p *peer) bool {
		return !within(now, cmp.Or(p.lastProof, p.lastBeacon), peerLife)
	})
}

// authenticated checks the roster each time, so that a proof stops counting when its key is revoked.
func (x *Exchange) authenticated(now time.Time, p *peer) bool {
	return p.summary.Cluster == x.self.Cluster && p.proven(now) && !p.moved &&
		x.cfg.Roster(p.summary.Node, p.key) == RosterHolds
}

// Peers returns the machines that claim to be in this node's fleet, one for each id, sorted.
func (x *Exchange) Peers(now time.Time) (out []Peer) {
	for _, p := range x.peers.current(now) {
		if p.summary.Cluster == x.self.Cluster {
			out = append(out, Peer{p.summary.Node, p.summary, p.from, p.key, p.lastBeacon, x.authenticated(now, p)})
		}
	}
	slices.SortStableFunc(out, func(a, b Peer) int { return cmp.Compare(a.ID, b.ID) })
	return slices.CompactFunc(out, func(a, b Peer) bool { return a.ID == b.ID })
}

// Authenticated returns the authenticated Peers.
func (x *Exchange) Authenticated(now time.Time) []Peer {
	return slices.DeleteFunc(x.Peers(now), func(p Peer) bool { return !p.Authenticated })
}

// Lookup returns the endpoints of an authenticated member.
func (x *Exchange) Lookup(id string) (session, raft string, ok bool) {
	candidates := x.peers.strangers // Its proof may be older than its membership.
	if member := x.peers.members[id]; member != nil {
		candidates = []*peer{member}
	}
	for _, p := range candidates {
		if p.summary.Node == id && x.authenticated(x.now, p) {
			return p.summary.OwnEndpoint, p.summary.RaftEndpoint, true
		}
	}
	return "", "", false
}

// Speaker is a machine that proved a summary of another fleet.
type Speaker struct {
	Cluster, Node string
	Key           identity.PublicKey
}

// ForeignSpeakers returns the proven machines of other fleets, newest proof first.
func (x *Exchange) ForeignSpeakers(now time.Time) (out []Speaker) {
	for _, p := range slices.Backward(x.peers.strangers) {
		if p.summary.Cluster != x.self.Cluster && p.proven(now) {
			out = append(out, Speaker{p.summary.Cluster, p.summary.Node, p.key})
		}
	}
	return out
}

// Foreign returns the sorted ids of other proven fleets. It omits fleets of one whose machine has joined this fleet.
func (x *Exchange) Foreign(now time.Time) (ids []string) {
	for _, p := range x.peers.strangers {
		s := &p.summary
		joined := s.State != wire.StateEstablished && x.cfg.Roster(s.Node, p.key) == RosterHolds
		if s.Cluster != x.self.Cluster && p.proven(now) && !joined {
			ids = append(ids, s.Cluster)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// Heard is an address that sends beacons.
type Heard struct {
	From       netip.Addr
	LastBeacon time.Time
	Proven     bool
}

// Heard returns the sorted addresses that were recently challenged. An address without a proof suggests a firewall.
func (x *Exchange) Heard(now time.Time) []Heard {
	byHost := map[netip.Addr]Heard{}
	for _, p := range x.peers.current(now) {
		h := byHost[p.from.Addr()]
		h.From, h.Proven = p.from.Addr(), h.Proven || p.proven(now)
		if p.lastBeacon.After(h.LastBeacon) {
			h.LastBeacon = p.lastBeacon
		}
		byHost[h.From] = h
	}
	return slices.SortedFunc(maps.Values(byHost), func(a, b Heard) int { return a.From.Compare(b.From) })
}
