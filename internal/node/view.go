package node

import (
	"cmp"
	"errors"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/enroll"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/statedir"
	"pace-node/internal/wire"
)

// publish makes who leads readable by every goroutine.
func (n *Node) publish(now time.Time) {
	b := n.body
	n.serving.Store(b)
	var l leaderInfo
	switch {
	case b == nil:
	case b.cons != nil:
		l.id = b.cons.Leader()
		if l.id == n.id {
			l.endpoint, l.key = n.fcEndpoint(), n.key.Public()
		} else if m, ok := b.view().Member(l.id); ok {
			l.endpoint, l.key = m.Endpoints.FC, m.Key
		}
	default:
		st := b.learner.Status()
		l.id, l.endpoint = st.LeaderID, st.LeaderEndpoint
		if m, ok := b.view().Member(l.id); ok {
			l.key = m.Key
			l.endpoint = cmp.Or(l.endpoint, m.Endpoints.FC)
		}
	}
	if old := n.leads.Load(); old == nil || *old != l {
		n.leads.Store(&l)
		if old == nil || old.id != l.id {
			if b != nil && l.id != n.id && !l.key.IsZero() {
				if s := n.hub.ByKey(l.key); s != nil { // a leader that just became a voter has heard no announcement of others
					n.announceTo(now, s)
				}
			}
		}
		if b != nil {
			b.link()
			if b.source != nil {
				b.source.Beat() // followers learn of it now
			}
		}
		if n.form != nil && n.exchange != nil {
			n.refreshSelf(time.Now())
		}
	}
}

// install makes a rebuilt body the node's own.
func (n *Node) install(now time.Time, b *body) {
	n.board.Clear("fleet-format-newer") // it was said of the store that is put away
	n.body = b
	n.serving.Store(b)
	b.start()
	n.leadership(now)
	n.viewChanged(now, b)
}

// viewChanged looks at the state that was just applied.
func (n *Node) viewChanged(now time.Time, b *body) {
	if n.body != b {
		return
	}
	v := b.view()
	own := n.form.Own()
	if b.cons != nil {
		if v.Established() && !own.Established {
			n.established(now)
		}
		if v.Len() > 1 && (own.Mode == formation.Solitary || own.Mode == formation.Pending) && n.grown != v.Cluster() {
			n.grown = v.Cluster() // formation keeps it until it is done
			n.step(now, formation.Event{Kind: formation.EvOwnFleetRecordedMachine})
		}
	}
	for _, s := range n.hub.Sessions() {
		if _, revoked := v.Revoked(s.Peer()); revoked {
			n.endRevoked(s)
		}
	}
	if n.looked != nil && n.looked.Cluster() == v.Cluster() {
		n.list.ForgetApprovals(func(r enroll.RowID) bool {
			return n.looked.Holds(r.ID, r.Key) && !v.Holds(r.ID, r.Key)
		})
		for _, id := range v.Gone(n.looked) {
			delete(n.lastHeard, id)
		}
	} else {
		clear(n.lastHeard)
	}
	n.looked = v
	n.hub.Recheck()
	n.rollout.Changed()
	n.dissolving(now, b, v)
	n.reviewRequests(now, b)
	n.admitAwaited(now, v)
	if b.layer != nil {
		b.layer.Recheck()
	}
	n.remember(now)
	n.refreshSelf(now)
	n.showFleet(v, own)
	n.leadership(now)
	b.nudge()
	b.link()
	n.ownRole(now, b, v)
}

// reviewRequests makes the join requests follow the fleet's state. A machine with an open stream does not ask again.
func (n *Node) reviewRequests(now time.Time, b *body) {
	if n.list.Waiting() == 0 {
		return
	}
	for _, row := range n.list.Review(now, n.facts(now)) {
		n.tell(row, func(w *waiter) wire.EnrollAnswer { return n.approval(b, row.ID, row.Key, w.nonce) }, true)
		n.listChanged(now)
	}
}

var errRevoked = errors.New("this machine was removed from the fleet")

// established keeps for ever that the own fleet of one is more than that.
func (n *Node) established(now time.Time) {
	n.invitee.stop()
	n.keepRecord(func(rec *statedir.Record) { rec.Established = true })
	n.step(now, formation.Event{Kind: formation.EvEstablished})
}

// showFleet raises what the fleet's state alone shows.
func (n *Node) showFleet(v *fleet.View, own formation.Own) {
	n.checkVoters(v)
	n.provisioner.Changed()
	if holder := v.HolderBack(); holder != "" {
		n.board.Raise("mixed-node-versions", "An older version of pace-node runs on "+machineWord(v, holder))
	} else {
		n.board.Clear("mixed-node-versions")
	}
	n.pinDisagrees.Store(n.form.PinDisagrees())
	n.board.Set(n.pinDisagrees.Load(), "pin-disagrees",
		"This machine takes no work, because --fleet-id does not match its fleet "+api.Word(own.Cluster))
}

// showOwn raises what the record alone shows.
func (n *Node) showOwn() {
	var all string
	for _, c := range n.rec.RevokedIn {
		if all != "" {
			all += ", "
		}
		all += api.Word(c)
	}
	n.board.Set(all != "", "own-key-revoked",
		"This machine was removed from fleet "+all+" and needs a new identity to join it again")
	if v := n.view.Load(); v != nil {
		n.showFleet(v, n.form.Own())
	}
}

// forgotten is the learner's word that its fleet holds it no more: it was forgotten, or it left.
func (n *Node) forgotten(now time.Time, b *body, revision uint64, revoked bool) {
	if n.body != b {
		return
	}
	if !revoked {
		n.left(now, b)
		return
	}
	n.log.Warn("This machine was removed from the fleet "+shortID(b.cluster)+". It continues on its own",
		"event", "removed", "fleet", api.Word(b.cluster), "revision", revision)
	n.step(now, formation.Event{Kind: formation.EvForgotten})
}

// greeted is told of each Hello of a peer.
func (n *Node) greeted(now time.Time, p api.Peer, h wire.Hello) {
	n.heardElsewhere(now, p.Key, h, "")
	m, ok := n.view.Load().ByKey(p.Key)
	if !ok {
		return
	}
	n.lastHeard[m.ID] = now
	n.acknowledged(now, m.ID, h.Revision)
	if n.body.leads() {
		n.rollout.Changed()
	}
}
