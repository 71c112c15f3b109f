package node

import (
	"context"
	"encoding/json"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/provision"
	"pace-node/internal/wire"
)

func (n *Node) startProvisioner() (err error) {
	n.provisioner, err = provision.New(provision.Config{
		Node: rolloutNode{n}, Options: n.cfg.Settings.Provision, Agent: n.target, Rollout: n.rollout,
		Board: n.board, Metrics: n.metrics, Logger: n.log, Point: n.cfg.Point,
	})
	if err == nil {
		n.effect(n.provisioner.Run)
	}
	return err
}

func (n rolloutNode) LeaderID() string            { return n.leader().id }
func (n rolloutNode) Describe() api.View          { return n.pictured() }
func (n rolloutNode) NotLeader(hint string) error { return n.notLeading(hint) }

// Queue implements api.Backend.
func (n *Node) Queue(ctx context.Context, p api.Peer, r wire.QueueRequest) (json.RawMessage, error) {
	return n.provisioner.Queue(ctx, r, n.actor(p), p.Local)
}

// Work implements api.Backend.
func (n *Node) Work(ctx context.Context, p api.Peer, w wire.WorkRequest) (wire.WorkAnswer, error) {
	return n.target.Work(ctx, p.Key, w)
}

// Query implements api.Backend.
func (n *Node) Query(context.Context, api.Peer) (wire.QueryAnswer, error) {
	return n.target.Query(), nil
}

const pinDisagreesText = "its fleet does not match its --fleet-id"

// leaderSilent is for how long no leader was heard, zero on the leader.
func (n *Node) leaderSilent() time.Duration {
	b := n.serving.Load()
	switch {
	case b == nil:
		return 0
	case b.learner != nil:
		return max(b.silent(time.Now()), b.learner.Status().LeaderSilent)
	}
	return b.cons.LastContact()
}

// silent is for how long a learner heard no voter: before the first one, since it began to listen.
func (b *body) silent(now time.Time) time.Duration {
	return min(b.learner.Silence(now), now.Sub(b.began))
}

// noAudit is why a learner has no audit, and who shows it.
func (n *Node) noAudit() string {
	where := "a voter"
	if l := n.leader(); l.endpoint != "" {
		where = n.nameOf(l.id)
	}
	return "Only voters keep the fleet's history. Run pacectl log on " + where
}

// recordAnnounce writes what this leader says of itself, after whatever it said before: whether that changes anything is asked
// when its turn comes, for what was said a moment ago may not be committed yet.
func (n *Node) recordAnnounce(id string, a wire.Announce) {
	b := n.body
	n.outcomes.put(id, func(ctx context.Context) {
		if m, ok := b.view().Member(id); !ok || rosterChanges(m, a) {
			if !b.leads() {
				return
			}
			ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
			defer cancel()
			if _, err := b.propose(ctx, fleet.Announce(id, a)); err != nil {
				n.log.Debug("own announcement not recorded", "error", err.Error())
			}
		}
		n.rollout.Announced(id)
	})
}

// announced takes a member's announcement to the queue.
func (n *Node) announced(now time.Time, id string, a wire.Announce) {
	n.lastHeard[id] = now
	n.provisioner.Announced(id, a)
	if n.body.leads() {
		n.rollout.Announced(id)
	}
}

// leadership tells the queue whether this node leads, and everybody else who does.
func (n *Node) leadership(now time.Time) {
	leads := n.body.leads() && n.body.openedAs != formation.Learner
	if leads == n.led {
		n.publish(now)
		return
	}
	n.led = leads
	n.publish(now)
	if !leads {
		if n.endTerm != nil {
			n.endTerm()
			n.endTerm = nil
		}
		n.rollout.Lead(false)
		elsewhere := n.leader().endpoint
		if own := n.form.Own(); own.Target != nil {
			elsewhere = own.Target.Endpoint
		}
		n.stopAdmitting(now, elsewhere)
		return
	}
	b := n.body
	n.effect(func(ctx context.Context) {
		// Only after the barrier is everything that earlier leaders committed applied here.
		if err := b.cons.Barrier(ctx); err != nil {
			return
		}
		n.freshen(b)
		n.post(func(now time.Time) {
			if n.body == b && b.leads() {
				// Who cannot write its log is elected every second and never comes this far; once it can, several
				// barriers end at once.
				if term := b.cons.Term(); term != b.saidTerm {
					b.saidTerm = term
					if b.cons.View().Len() > 1 {
						n.log.Info(n.currentName()+" is now the leader",
							"event", "leading", "fleet", b.cluster, "term", term)
					}
				}
				if n.endTerm == nil {
					term, cancel := context.WithCancel(n.ctx)
					n.endTerm = cancel
					n.effect(func(context.Context) { n.provisioner.Lead(term) })
				}
				n.rollout.Lead(true)
				n.announce(now)
			}
		})
	})
}
