package planner

import (
	"reflect"
	"slices"

	"pace-node/internal/fleet"
)

// This file decides whether a push would change nothing. Such a push gets no number, so that a daily job does not
// crowd the earlier pushes out of the history.

// Repeated returns the kept push that a proposed one repeats, if the machines would do the same with either.
// Otherwise it returns nil. It knows only the drift that the machines have reported.
func Repeated(v *fleet.View, proposed *fleet.Push) *fleet.Push {
	r := v.Rollout()
	if r == nil {
		return nil
	}
	at := slices.IndexFunc(r.Pushes, func(push fleet.Push) bool { return slices.Equal(push.Only, proposed.Only) })
	if at < 0 || !isSamePush(&r.Pushes[at], proposed) {
		return nil
	}

	running := &r.Pushes[at]
	hasFailed := func(f fleet.Failure) bool { return f.Change == fleet.PushChange(running.Number) }
	switch {
	case len(running.Only) == 0 && at > 0: // A push for all also replaces one that selects no machine yet.
		return nil
	case slices.ContainsFunc(r.Failures, hasFailed):
		return nil
	case v.Recovery().Predates(running.Revision): // Machines may have had a later push, and refuse this one.
		return nil
	}

	for m := range v.ReadMembers() {
		if running.Only.Selects(m) && (r.NewestFor(m) != running || needsNewPush(&m.Deployment, running)) {
			return nil
		}
	}
	return running
}

// isSamePush compares all that machines act on, and all that decides whether a later push undoes this one.
// That leaves out only the message.
func isSamePush(a, b *fleet.Push) bool {
	origin := a.Origin
	origin.Message = b.Origin.Message
	isSameFolder := a.Archive == b.Archive && origin == b.Origin
	return isSameFolder && a.Signer == b.Signer && reflect.DeepEqual(a.Policy, b.Policy)
}

// needsNewPush reports whether a new push of the same files would make a machine try again, or repair its files.
func needsNewPush(d *fleet.Deployment, running *fleet.Push) bool {
	switch {
	case d.Lost(), d.Unable != "" && d.Unable != fleet.OptedOut:
		return true
	case d.Push == running.Number:
		return !d.Clean() || d.Repairable()
	}
	// The running push is still due, and the machine looks at its files when it gets that.
	return d.AttemptPush == running.Number && d.State.Failed()
}
