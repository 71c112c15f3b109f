package node

import (
	"context"
	"errors"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/provision"
	"pace-node/internal/queue"
)

// means is what is known of who could provision machines. It is the loop's.
type means struct {
	fault   error // why this machine could not; nil: it could, or nobody has looked
	handing bool  // leadership is being handed over for it
	queue.Means
}

const helperMissing = "provisioning-helper-missing"

// meansSeen keeps whether this machine could provision others, tells the other voters when that has changed, and shows it.
func (n *Node) meansSeen(err error) {
	n.means.fault = err
	if n.provisions.Swap(err == nil) != (err == nil) {
		now := time.Now()
		for _, s := range n.voterSessions() {
			n.announceTo(now, s)
		}
	}
	n.showHelper()
}

// meansHeard keeps what another member announced; a leader that has nothing to provision with may hand over to it.
func (n *Node) meansHeard(id string, provisions bool) {
	if !n.means.Heard(id, provisions) {
		return
	}
	n.showHelper()
	if provisions && n.queuePaused != "" {
		n.handQueueOver(n.queuePaused)
	}
}

// able are the voters that announced that they could provision, and have a session.
func (n *Node) able() []string {
	if n.body == nil || n.body.cons == nil {
		return nil
	}
	var here []string
	for _, m := range n.body.view().Voters() {
		if m.ID != n.id && n.hub.ByKey(m.Key) != nil {
			here = append(here, m.ID)
		}
	}
	return n.means.Able(here)
}

// showHelper raises that this voter could not provision if it led, before it matters. Where nothing is configured that is
// only worth saying if another voter has a helper.
func (n *Node) showHelper() {
	fault := n.means.fault
	missing := fault != nil && n.body != nil && n.body.cons != nil
	if missing && errors.Is(fault, provision.ErrNothing) {
		missing = len(n.able()) > 0
	}
	n.board.Set(missing, helperMissing, "This voter cannot provision machines when it leads: "+errText(fault))
}

// handQueueOver has a voter lead that announced that it could provision, since this one cannot. Without one the queue stays
// paused here, until there is a helper again or such a voter announces itself.
func (n *Node) handQueueOver(why string) {
	b, able := n.body, n.means.HandTo(time.Now(), n.able())
	if n.means.handing || len(able) == 0 || !b.leads() {
		return
	}
	n.means.handing = true
	n.log.Info("Handing leadership to "+n.nameOf(able[0])+", which can configure machines", "event", "handing-over",
		"to", able[0], "why", api.Sentence(why))
	n.effect(func(ctx context.Context) {
		var err error
		for _, id := range able {
			if err = b.handOver(ctx, id); err == nil {
				break
			}
		}
		n.post(func(time.Time) {
			n.means.handing = false
			if err != nil {
				n.log.Warn("Cannot hand leadership to a voter that can configure machines. Provisioning stays paused",
					"error", err.Error())
			}
		})
	})
}
