package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/planner"
	"pace-node/internal/planner/downloads"
	"pace-node/internal/util/async"
	"pace-node/internal/util/display"
)

// This file is how the leader directs the machines' downloads of a bundle. Package planner says which machines need a
// bundle, and package planner/downloads says which of them may download it now, and from where.
// That package also defines sites and neighbours.

// Reasons why the leader cancels a download.
var (
	// errRequeued is no failure: another machine needs the site's link, or this machine should not download now.
	errRequeued = errors.New("the download has to make room")
	errStuck    = fmt.Errorf("cannot download the bundle: nothing has arrived for %s", downloads.StuckAfter)
)

// download is the leader's request to one machine to download a bundle.
type download struct {
	bundle fleet.Bundle
	cancel context.CancelCauseFunc
}

// siteOf returns the name of a machine's site: its site label, or else the network that the leader has seen it in.
func siteOf(m *fleet.Member, c *contact) string {
	return cmp.Or(m.Labels[downloads.SiteLabel], c.network)
}

// stepDownloads starts and cancels downloads. A link carries only a few downloads at once, so the tracker chooses
// among those that the plan wants. It also cancels a download to free a link, or because no bytes arrive.
func (l *leader) stepDownloads(ctx context.Context, next *planner.Plan) {
	v := next.View()
	l.mu.Lock()
	defer l.mu.Unlock()

	var machines map[string]downloads.Machine
	if len(next.Download) > 0 { // Most steps of a large fleet have none.
		machines = l.answeringLocked(v)
	}

	step := l.tracker.Next(time.Now(), machines, next.Download)
	for _, d := range step.Start {
		l.startDownloadLocked(ctx, d)
	}
	// The tracker names only running downloads, so l.downloads has each of these ids.
	for _, id := range step.Preempt {
		l.downloads[id].cancel(errRequeued)
	}
	for _, id := range step.Stuck {
		l.downloads[id].cancel(errStuck)
	}

	// Cancel the downloads that their machines no longer need.
	for id, d := range l.downloads {
		m, isMember := v.Member(id)
		target := next.Target(&m)
		isTarget := target != nil && target.Bundle == d.bundle
		if !isMember || !isTarget || m.Deployment.Hold.On {
			d.cancel(errRequeued)
		}
	}
}

// answeringLocked describes the machines that answer, by id.
func (l *leader) answeringLocked(v *fleet.View) map[string]downloads.Machine {
	machines := make(map[string]downloads.Machine, len(l.contacts))
	for m := range v.ReadMembers() {
		if c := l.knownLocked(m.ID); c != nil && c.answers {
			machines[m.ID] = downloads.Machine{
				ID: m.ID, Site: c.site, Voter: m.Role == fleet.RoleVoter, Stored: c.stored,
			}
		}
	}
	return machines
}

// startDownloadLocked tells a machine to download a bundle. There is no timeout, because a link may be very slow.
func (l *leader) startDownloadLocked(ctx context.Context, d downloads.Download) {
	ctx, cancel := context.WithCancelCause(ctx)
	l.downloads[d.ID] = download{bundle: d.Bundle, cancel: cancel}

	// A learner may keep only its latest download. So forget the other bundle that the machine has on disk (c.stored),
	// and that it was ready to apply (c.prepared).
	c := l.contactLocked(d.ID)
	if c.stored != d.Bundle.Digest {
		c.stored = ""
		c.prepared = fleet.Bundle{}
	}

	l.workers.Go(func() { l.watchDownload(ctx, d.ID) })
	l.workers.Go(func() {
		request := api.PrepareRequest{Bundle: d.Bundle, Neighbour: d.Neighbour, Compare: d.Compare, Voters: d.Voters}
		if d.Bundle.LargeSize > 0 {
			request.LabelChanges = labelChanges(l.node.View(), d.ID)
		}

		answer, err := api.OrderPrepare.Send(ctx, l.node, d.ID, request)
		if err != nil {
			// If stepDownloads has cancelled the download, use its reason: errRequeued or errStuck.
			err = cmp.Or(context.Cause(ctx), err)
		}
		cancel(nil) // This ends watchDownload.
		l.endDownload(d, c, answer, err)
	})
}

// endDownload records a download's result in the machine's contact and in the tracker.
func (l *leader) endDownload(d downloads.Download, c *contact, answer api.PrepareAnswer, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.wakeLeader.Send()

	outcome := downloads.Aborted
	switch {
	case errors.Is(err, errRequeued): // The leader has cancelled it, so the machine gets no backoff.
	case err != nil:
		c.fail(api.ReasonOf(err))
	case answer.MustCopy && c.mustCopy == d.Bundle: // Without a backoff, a machine could keep the leader busy.
		c.fail("it had to download the bundle twice in a row")
		c.mustCopy = fleet.Bundle{}
	case answer.MustCopy: // The plan asks for another download, in which the machine only copies.
		outcome = downloads.Complete
		c.stored = d.Bundle.Digest
		c.mustCopy = d.Bundle
	case answer.NeighbourFailed == "": // The download has succeeded.
		outcome = downloads.Complete
		c.stored = d.Bundle.Digest
		c.prepared = d.Bundle
		c.mustCopy = fleet.Bundle{}
	case d.Neighbour == "":
		c.fail("it blames a neighbour, but was told to download from a voter")
	default:
		outcome = downloads.NeighbourFailed
		l.cfg.Logger.Debug("A machine needs another source for the bundle", "machine", l.name(d.ID),
			"neighbour", l.name(d.Neighbour), "error", display.Sentence(answer.NeighbourFailed))
	}

	delete(l.downloads, d.ID)
	l.tracker.End(time.Now(), d.ID, outcome)
	if l.knownLocked(d.ID) != c { // It was the old disk's download.
		l.tracker.Forget(d.ID)
	}
}

// watchDownload asks a machine how far its download is, until ctx ends.
func (l *leader) watchDownload(ctx context.Context, id string) {
	for async.Sleep(ctx, downloads.ProgressInterval) {
		if answer, err := api.OrderLeft.Send(ctx, l.node, id, api.None{}); err == nil {
			// editContact locks l.mu, which also guards the tracker, and wakes the leader.
			l.editContact(id, func(c *contact) {
				// A download may go on for hours after one error. Its machine must not count as blocked meanwhile.
				if l.tracker.Progress(time.Now(), id, answer.Left) && c.answers {
					c.problem = ""
				}
			})
		}
	}
}
