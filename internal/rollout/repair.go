package rollout

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/metrics"
	"pace-node/internal/fleet"
	"pace-node/internal/rollout/plan"
)

// This file has the leader's part in repairs, and their status. A repair applies a machine's bundle again, because its
// check script keeps failing. Package plan decides when.

// noteHealth records since when a machine is unhealthy. The time starts over when it reconnects, because a machine
// that was switched off has not run check.
func (c *contact) noteHealth(m *fleet.Member, connected bool) {
	if m.Deployment.Unhealthy == "" || !connected {
		c.unhealthySince = time.Time{}
	} else if c.unhealthySince.IsZero() {
		c.unhealthySince = time.Now()
	}
}

func (c *contact) unhealthyFor(now time.Time) time.Duration {
	if c.unhealthySince.IsZero() {
		return 0
	}
	return now.Sub(c.unhealthySince)
}

// rollbackRepairs reports whether a rollback to an earlier push repairs machines, which it does if that push did.
func rollbackRepairs(v *fleet.View, number int) bool {
	repairs := func(past fleet.Past) bool { return past.Number == number && past.Repair }
	return v.Rollout() != nil && slices.ContainsFunc(v.Rollout().History(), repairs)
}

// describeRepair returns nil unless m has an unfinished repair, or had one in the last 24 hours.
func describeRepair(m *fleet.Member, facts plan.Facts) *api.Repair {
	deployment := &m.Deployment
	repairs := &deployment.Repairs
	out := api.Repair{Ended: repairs.Ended[0], Recent: plan.RecentRepairs(m, facts.Now)}

	switch state := deployment.State; {
	case repairs.Latest && state.Open():
		out.State = api.RepairRunning
	case repairs.Latest && (state.Postponed() || state == fleet.AttemptNeedsReboot):
		out.State = api.RepairDeferred
		out.Why = cmp.Or(facts.Contacts[m.ID].Deferral, deployment.Error)
	case repairs.Latest && state.Failed(), repairs.Failed != 0 && out.Recent > 0:
		out.State = api.RepairFailed
	case repairs.Latest && out.Recent > 0:
		out.State = api.RepairDone
	default:
		return nil
	}
	return new(out)
}

func describeSuspended(v *fleet.View, facts plan.Facts) (groups []api.SuspendedGroup) {
	until := plan.SuspendedGroups(v, facts.Now)
	for _, group := range slices.Sorted(maps.Keys(until)) {
		groups = append(groups, api.SuspendedGroup{Group: group, Until: until[group]})
	}
	return groups
}

func measureRepairs(v *fleet.View, facts plan.Facts, out *metrics.Snapshot) {
	recent := 0
	for m := range v.Members() {
		recent += plan.RecentRepairs(&m, facts.Now)
	}
	out.Set(metrics.RolloutRecentRepairs, float64(recent))
	out.Set(metrics.RolloutSuspendedGroups, float64(len(plan.SuspendedGroups(v, facts.Now))))
}
