package setup

import (
	"strings"
	"testing"

	"pace-node/internal/api"
	"pace-node/internal/cli/hostplan"
	"pace-node/internal/cli/session"
	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

func TestThePlanNamesTheStageThatAPushWaitsFor(t *testing.T) {
	const staging = "env=staging"
	waiting := planner.Verdict{
		Change: "#6", Progress: planner.Waiting,
		Stage: &planner.Stage{Number: 1, Count: 2, Machines: staging, Next: "all others"},
	}
	status := &session.Fleet{FleetStatus: &api.FleetStatus{Rollout: &api.Rollout{
		History: []api.Pushed{{Number: 6, Targets: 3, Order: fleet.Order{{Only: fleet.Selector{staging}}}}},
		Changes: []planner.Verdict{waiting},
	}}}

	for env, waits := range map[string]bool{"prod": true, "staging": false} {
		host := &target{labels: map[string]string{"env": env}}
		host.Name = "app3"
		host.Action = hostplan.Install
		plan := strings.Join((&job{targets: []*target{host}}).firstPushes(status), " ")
		if !strings.Contains(plan, "#6") || strings.Contains(plan, staging) != waits {
			t.Errorf("a host with env=%s waits for staging: %t, but the plan says: %s", env, waits, plan)
		}
	}
}
