package planner_test

import (
	"testing"

	"pace-node/internal/planner"
)

func TestHoldHidesAMissingMachineOnlyIfItMayBeAsleep(t *testing.T) {
	start := newWorld(tenMachines)
	for name, test := range map[string]struct {
		id, commands string
		state        planner.State
	}{
		"a learner":        {"w3", "hang w3; push all ok; run", planner.Held},
		"an unhealthy one": {"w3", "drift w3; run; hang w3; push all ok; run", planner.Missing},
		"after its reboot": {"w3", "inuse w3; push all ok reboot; run; reboot w3", planner.Missing},
		"a voter":          {"v3", "hang v3; push all ok; run", planner.Missing},
	} {
		t.Run(name, func(t *testing.T) {
			w := start.clone()
			w.starts(t, test.commands+"; away busy; run; hold busy; run")
			state, _ := w.plan.StateOf(new(w.member(w.host(test.id))))
			want(t, state, test.state)
		})
	}
}
