package backend

import (
	"context"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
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
	out := api.StaleList{ListenedMS: b.Manager.Seen.Clock().Milliseconds()}
	out.Blockers = status.Fleet.Blockers()

	for member := range status.Fleet.Members() {
		if member.ID != b.Env.ID && b.Manager.Absence(member).Milliseconds() >= r.ForMS {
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
