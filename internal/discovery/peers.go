package discovery

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

// This file remembers each machine's latest beacon and proof.

const (
	// peerLife is how long a beacon or a proof counts: six beacon periods, so that lost datagrams do no harm.
	peerLife = 90 * time.Second
	// reproveAfter is the age at which a proof is renewed. Two more beacons arrive before it expires.
	reproveAfter = 60 * time.Second

	maxNonMembers = 256
	maxUnproven   = 64
	// maxMoves is how many former endpoints of a member are kept.
	maxMoves = 4
)

// peers holds the machines that were heard. The tables are separate, so a less trusted entry never evicts a better one.
// Eviction hides nobody, because a machine without an entry is challenged again.
type peers struct {
	members    map[string]*peer // proved the key that the fleet has for their id
	nonMembers []*peer          // proved any other key; oldest proof first
	unproven   []*peer          // were challenged and have not answered; oldest first
}

// peer is one machine at one address.
type peer struct {
	summary    wire.Summary // without the member list
	from       netip.AddrPort
	key        identity.PublicKey
	lastBeacon time.Time
	lastProof  time.Time
	moved      bool   // its latest beacon announces other endpoints than it has proved
	moves      []move // a member's recent changes of endpoint, oldest first
}

// move is a proven change of a member's endpoint.
type move struct {
	from string // the endpoint that the member left
	at   time.Time
	back bool // the member returned to an endpoint that it had left recently
}

func newPeer(now time.Time, s *wire.Summary, from netip.AddrPort) *peer {
	p := &peer{summary: *s, from: from, lastBeacon: now}
	p.summary.Members = nil
	return p
}

func (p *peer) proven(now time.Time) bool { return within(now, p.lastProof, peerLife) }

// isSenderOf reports whether a summary from host claims to come from p.
func (p *peer) isSenderOf(s *wire.Summary, host netip.Addr) bool {
	return p.from.Addr() == host && p.summary.Node == s.Node && p.summary.FleetID == s.FleetID
}

// replaces reports whether p is a newer entry for the same machine.
func (p *peer) replaces(old *peer) bool {
	if old.isSenderOf(&p.summary, p.from.Addr()) {
		return true
	}

	// At another address, it is the same machine only if it has proved the same key and announces new endpoints.
	sameKey := !p.key.IsZero() && old.key == p.key
	sameIDs := old.summary.Node == p.summary.Node && old.summary.FleetID == p.summary.FleetID
	return sameKey && sameIDs && !sameEndpoints(&old.summary, &p.summary)
}

func sameEndpoints(a, b *wire.Summary) bool {
	return a.OwnEndpoint == b.OwnEndpoint && a.RaftEndpoint == b.RaftEndpoint
}

// sameClaims reports whether two summaries of one machine say the same. It ignores the member list, because no decision
// depends on that list, and it changes with every join.
func sameClaims(a, b *wire.Summary) bool {
	sameFleet := a.Created == b.Created && a.Leader == b.Leader
	sameState := a.State == b.State && a.Asked == b.Asked
	return sameEndpoints(a, b) && sameFleet && sameState
}

// refresh records a beacon from host, and reports whether a recent proof covers it. A proof covers a beacon that makes
// the same claims. Only such a beacon keeps p from expiring.
func (p *peer) refresh(now time.Time, s *wire.Summary, host netip.Addr) bool {
	// While moved is set, p is not authenticated. So only a beacon from p's own address may change moved.
	// Otherwise anybody could cancel a proof with a forged beacon from elsewhere.
	if host == p.from.Addr() {
		p.moved = !sameEndpoints(&p.summary, s)
	}

	covered := sameClaims(&p.summary, s) && within(now, p.lastProof, reproveAfter)
	if covered {
		p.lastBeacon = now
	}
	return covered
}

// refreshPeer records a beacon of a known machine, and reports whether it needs no challenge.
func (x *Exchange) refreshPeer(claim *wire.Summary, host netip.Addr) bool {
	ownFleet := claim.FleetID == x.self.FleetID
	if member := x.peers.members[claim.Node]; ownFleet && member != nil {
		return member.refresh(x.now, claim, host)
	}

	for _, nonMember := range x.peers.nonMembers {
		if nonMember.isSenderOf(claim, host) {
			x.greetAgain(nonMember) // If the machine is searching for a fleet, send it a beacon soon.

			// Always challenge a beacon with a member's id. Say an impostor has proved its own key under birch's id.
			// That proof must not stop the challenges to the real birch. With the zero key, Roster checks only the id.
			claimsMember := ownFleet && x.cfg.Roster(claim.Node, identity.PublicKey{}) != RosterUnknown
			covered := nonMember.refresh(x.now, claim, host)
			return covered && !claimsMember
		}
	}
	return false
}

// knows reports whether the tables already have a recent proof of p's key. If not, p is a newcomer, and this node
// greets it with an early beacon. A known machine is a newcomer again if it has become solitary, alone in a new fleet.
func (t *peers) knows(now time.Time, p *peer) bool {
	same := func(old *peer) bool {
		if old == nil {
			return false
		}
		if old.key != p.key || !old.proven(now) {
			return false
		}
		unchanged := old.summary.State == p.summary.State && old.summary.FleetID == p.summary.FleetID
		becameSolitary := !unchanged && p.summary.State == wire.StateSolitary
		return !becameSolitary
	}
	return same(t.members[p.summary.Node]) || slices.ContainsFunc(t.nonMembers, same)
}

// insert appends p to a table, and drops the same machine's older entries.
// If the table then still has size entries, insert evicts the oldest one.
func (x *Exchange) insert(table []*peer, p *peer, size int) []*peer {
	table = slices.DeleteFunc(table, p.replaces)
	if len(table) == size {
		x.counts[CountEntriesDisplaced]++
		table = slices.Delete(table, 0, 1)
	}
	return append(table, p)
}

func (x *Exchange) addUnproven(s *wire.Summary, from netip.AddrPort) {
	x.peers.unproven = x.insert(x.peers.unproven, newPeer(x.now, s, from), maxUnproven)
}

func (x *Exchange) addNonMember(p *peer) {
	x.peers.unproven = slices.DeleteFunc(x.peers.unproven, p.replaces)
	x.peers.nonMembers = x.insert(x.peers.nonMembers, p, maxNonMembers)
	if len(x.peers.nonMembers) == maxNonMembers {
		// Mark the network as crowded, so that this node greets fewer newcomers. With a full table, a machine that was
		// evicted looks like a newcomer on each of its beacons.
		x.crowdedAt = x.now
	}
}

// addMember stores a member's proof.
func (x *Exchange) addMember(member *peer) {
	old := x.peers.members[member.summary.Node]
	x.peers.members[member.summary.Node] = member
	x.peers.unproven = slices.DeleteFunc(x.peers.unproven, member.replaces)
	x.peers.nonMembers = slices.DeleteFunc(x.peers.nonMembers, member.replaces)

	if old != nil && old.key == member.key {
		x.trackMoves(old, member)
	}
}

// trackMoves warns if two machines seem to share a member's key. A laptop may change its address and change back. Only
// two machines with one key go back twice in a row: from address A to B, back to A, and back to B.
func (x *Exchange) trackMoves(old, member *peer) {
	member.moves = slices.DeleteFunc(old.moves, func(m move) bool { return !within(x.now, m.at, peerLife) })
	from := old.summary.OwnEndpoint
	to := member.summary.OwnEndpoint
	if from == to {
		return
	}

	back := slices.ContainsFunc(member.moves, func(m move) bool { return m.from == to })
	// If back is true, moves is not empty.
	backTwice := back && member.moves[len(member.moves)-1].back
	if backTwice {
		id := member.summary.Node
		x.warn(Event{Kind: EventPeerCloned, Summary: member.summary, ID: id, Key: member.key, From: member.from})
	}

	member.moves = append(member.moves, move{from: from, at: x.now, back: back})
	member.moves = member.moves[max(0, len(member.moves)-maxMoves):]
}

// dropFleet drops the machines of the fleet id, which this node has just left. All of t.members were in that fleet.
func (t *peers) dropFleet(id string) {
	clear(t.members)
	t.nonMembers = slices.DeleteFunc(t.nonMembers, func(p *peer) bool { return p.summary.FleetID == id })
}

func (x *Exchange) expirePeers() {
	silent := func(p *peer) bool { return !within(x.now, p.lastBeacon, peerLife) }
	x.peers.unproven = slices.DeleteFunc(x.peers.unproven, silent)
	x.peers.nonMembers = slices.DeleteFunc(x.peers.nonMembers, silent)
	maps.DeleteFunc(x.peers.members, func(id string, p *peer) bool {
		return silent(p) || x.cfg.Roster(id, p.key) != RosterMember
	})
}
