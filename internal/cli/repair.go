package cli

import (
	"fmt"
	"time"

	"pace-node/internal/api"
	fleetstate "pace-node/internal/fleet"
	"pace-node/internal/rollout/plan"
)

// describeRepair says in a few words how a machine's latest repair went, or returns "".
func describeRepair(m member) string {
	repair := m.Repair
	switch {
	case repair == nil:
		return ""
	case repair.State == api.RepairRunning:
		return "running"
	case repair.State == api.RepairDeferred:
		return "deferred: " + repair.Why
	}
	return fmt.Sprintf("%s %s, %d of at most %d in 24 hours",
		repair.State, since(repair.Ended), repair.Recent, fleetstate.RepairsPerDay)
}

// expectsRepair reports whether m is unhealthy, and nothing in the status stands in the way of its repair.
// The status does not show whether an unhealthy machine is held.
func (f *fleet) expectsRepair(m member) bool {
	r := f.Rollout
	fleetRepairs := r != nil && r.Repair && r.Progress == plan.Done && len(r.Suspended) == 0
	if !fleetRepairs {
		return false
	}

	withinLimit := m.Repair == nil || (m.Repair.State == api.RepairDone && m.Repair.Recent < fleetstate.RepairsPerDay)
	return m.Configuration == plan.Unhealthy && m.Bundle == r.Bundle && withinLimit
}

// printRepairs adds a section about the repairs of the last 24 hours, if there are any.
func (f *fleet) printRepairs(t *text) {
	members := filter(f.Members, func(m member) bool { return m.Repair != nil })
	if f.Rollout == nil || len(members) == 0 {
		return
	}

	t.section("REPAIRS")
	for _, state := range []api.RepairState{api.RepairRunning, api.RepairDeferred, api.RepairFailed, api.RepairDone} {
		alike := filter(members, func(m member) bool { return m.Repair.State == state })
		if len(alike) == 1 {
			t.line("  %s: %s", f.name(alike[0]), describeRepair(alike[0]))
		} else if len(alike) > 1 {
			t.line("  %s: %s", list(each(alike, f.name)), string(state))
		}
	}

	for _, group := range f.Rollout.Suspended {
		left := duration(time.Until(time.Unix(group.Until, 0)).Milliseconds())
		t.line("  Suspended for another %s in the group %s, because several repairs have failed.", left, group.Group)
	}
}
