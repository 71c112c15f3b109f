package await

import (
	"testing"

	"pace-node/internal/api"
	"pace-node/internal/schedule/plan"
)

func TestNamesAreSorted(t *testing.T) {
	var verdict api.Verdict
	verdict.Counts = map[plan.Outcome]int{plan.OutcomeStopped: 3}
	for _, name := range []string{"web10", "lb1", "web2"} {
		verdict.Machines = append(verdict.Machines, plan.MachineVerdict{Name: name, Outcome: plan.OutcomeStopped})
	}

	if got := NamesWith(&verdict, plan.OutcomeStopped); got != "lb1, web2 and web10" {
		t.Errorf("got %q", got)
	}
}
