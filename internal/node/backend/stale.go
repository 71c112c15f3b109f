package backend

import (
	"context"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
)

// ListStale returns the members that have been offline for a while, as far as the connected voters can tell.
func (b *Backend) ListStale(ctx context.Context, from api.Sender, r api.StaleRequest) (api.StaleList, error) {
	// Asking the voters is costly, so it needs a sender that may remove machines.
	sender, _ := b.Manager.View().ByKey(from.Key)
	mayRemove := !from.Limited && (from.Local || sender.Role == fleet.RoleVoter)
	if mayRemove && r.ForMS > 0 {
		if err := b.copyLastSeen(ctx); err != nil {
			return api.StaleList{}, err
		}
	}

	status := b.Manager.Status()
	// This node knows who was online only since it opened the replica.
	out := api.StaleList{ListenedMS: time.Since(status.Replica.Opened).Milliseconds()}
	out.Blockers = status.Fleet.Blockers()

	for member := range status.Fleet.Members() {
		silent := offlineMS(member, b.Manager.LastSeen(member), out.ListenedMS)
		if member.ID != b.Env.ID && silent >= r.ForMS {
			out.IDs = append(out.IDs, member.ID)
		}
		if member.Deployment.Hold.At(time.Now().Unix()).On {
			out.Held = append(out.Held, member.ID)
		}
		if member.Role == fleet.RoleLearner && b.onlineFor(member) >= r.MinTimeOnline() {
			out.StayedOnline = append(out.StayedOnline, member.ID)
		}
	}
	return out, nil
}

// onlineFor returns how long a member has been connected to this leader.
// The time before the election does not count, because other machines had no reason to connect then.
func (b *Backend) onlineFor(member fleet.Member) time.Duration {
	term := b.Leader.Current()
	session := b.Manager.Hub.ByKey(member.Key)
	if term == nil || session == nil || !b.Manager.Online(member) {
		return 0
	}
	return min(session.Age(), time.Since(term.Began))
}

// offlineMS returns for how many milliseconds a member has certainly been offline. seen is when this node last saw the
// member, or the zero time. listenedMS is for how long this node has listened.
func offlineMS(member fleet.Member, seen time.Time, listenedMS int64) int64 {
	approvalIsDated := member.ApprovedAt >= int64(wire.EarliestCreated) // Otherwise the leader's clock was not set.
	sinceApproval := max(ageMS(member.ApprovedAt), 0)

	switch {
	case !seen.IsZero():
		// Count no time before this node's start. After a long outage of the voters, every machine would be stale.
		return min(listenedMS, time.Since(seen).Milliseconds())
	case !approvalIsDated:
		return listenedMS
	case member.Awaited: // The fleet's state proves that it has never connected since its approval.
		return sinceApproval
	default: // It may have joined through another voter, long after this node's start.
		return min(listenedMS, sinceApproval)
	}
}
