package node

import (
	"context"
	"fmt"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

const (
	// unreachableAfter is after how long without any voter a member says that its fleet is out of reach.
	unreachableAfter = 24 * time.Hour
)

// reachFleet raises that this machine reaches nobody who could lead its fleet: for a day, or at once where strangers speak
// for it. The loop's, at each beat.
func (n *Node) reachFleet(now time.Time) {
	b := n.body
	if b == nil || !n.inFleet() {
		n.board.Clear("fleet-unreachable")
		return
	}
	switch {
	case n.unheard.in == nil: // the first look of this start
		n.reached = b.began.Add(-n.unheard.before(b.cluster))
	case n.unheard.in != b:
		n.reached = later(n.reached, b.began)
	}
	n.unheard.in = b
	n.reached = later(n.reached, b.voterHeard(now))
	for _, m := range b.view().Voters() {
		if m.ID == n.id {
			continue
		}
		if at := n.heardOf(now, m); at.After(n.reached) {
			n.reached = at
		}
	}
	alone := now.Sub(n.reached)
	n.keepUnheard(b.cluster, alone)
	if keys, where := n.strangers(); len(keys) > 0 && n.leaderSilent() >= leaderSilence {
		n.board.RaiseWith("fleet-unreachable",
			"No known voter answers. Compare the key before you follow an unknown leader: "+where,
			api.Command(api.FollowKey, keys[0].String()))
		return
	}
	n.board.Set(alone >= unreachableAfter, "fleet-unreachable",
		fmt.Sprintf("No voter has answered for %d hours. Recover only if they are lost for good", alone/time.Hour))
}

// cloned notes that the key of the machine id is spoken from two places.
func (n *Node) cloned(now time.Time, id, said string) {
	n.clonedSeen, n.clonedID, n.clonedSaid = now, id, said
	n.showCloned(now)
}

// showCloned warns while two machines use one key. Event loop only.
func (n *Node) showCloned(now time.Time) {
	for _, p := range n.hub.Duplicates() { // as long as both live
		n.clonedSeen, n.clonedID = now, n.idOf(p[0].Peer())
		n.clonedSaid = cloneText(p[0].RemoteAddr().String(), p[1].RemoteAddr().String())
	}
	twice := !n.clonedSeen.IsZero() && now.Sub(n.clonedSeen) <= seenFor
	switch {
	case twice:
		name := machineWord(n.view.Load(), n.clonedID)
		n.board.Raise("identity-cloned", "Two machines use the key of "+name+": "+n.clonedSaid)
	default:
		n.board.Clear("identity-cloned")
	}
}

// staleMembers are the members that have been silent for at least the time asked for, as far as this leader can tell: of
// whom it never heard it knows only that it listened in vain since it began to serve. Who never arrived counts from its
// admission.
func (n *Node) staleMembers(ctx context.Context, r wire.StatusRequest) (api.StaleList, error) {
	out := api.StaleList{V: api.DocumentVersion, View: n.pictured(), ForMS: r.ForMS, Members: []api.StaleMember{}}
	if !n.isLeader() {
		return out, n.notLeading("Only the leader knows which machines are offline. Run this on a voter.")
	}
	err := n.ask(ctx, func(now time.Time) {
		b := n.body
		if b == nil {
			return
		}
		v := b.view()
		out.Cluster, out.ListenedMS = v.Cluster(), now.Sub(b.began).Milliseconds()
		for m := range v.Members() {
			silent, arrived := n.silentFor(now, b, m), m.Arrived
			if m.ID == n.id || silent.Milliseconds() < r.ForMS {
				continue
			}
			out.Members = append(out.Members, api.StaleMember{ID: m.ID, Name: m.Name, Role: string(m.Role), Key: m.Key.String(), SilentMS: silent.Milliseconds(), NeverArrived: !arrived})
		}
	})
	return out, err
}

// silentFor is for how long a member was not heard, at least. The loop's.
func (n *Node) silentFor(now time.Time, b *body, m fleet.Member) time.Duration {
	if at := n.heardOf(now, m); !at.IsZero() {
		return now.Sub(at)
	}
	if !m.Arrived && m.Admitted >= int64(formation.EarliestCreated) { // an earlier date is of a leader without a clock
		return max(now.Sub(time.Unix(m.Admitted, 0)), now.Sub(b.began))
	}
	return now.Sub(b.began)
}

// idOf is the id that the roster holds under a key, "" if it holds none.
func (n *Node) idOf(key identity.PublicKey) string {
	m, _ := n.view.Load().ByKey(key)
	return m.ID
}

// cloneText names the addresses of two sessions that use one key.
func cloneText(older, newer string) string { return older + " and " + newer }
