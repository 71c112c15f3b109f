package setup

import (
	"io"
	"strings"
	"testing"

	"pace-node/internal/api"
	"pace-node/internal/bundle/list"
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
		j := &job{targets: []*target{host}, fetchList: func(int) (list.List, error) { return list.List{}, nil }}
		plan := strings.Join(j.firstPushes(status), " ")
		if !strings.Contains(plan, "#6") || strings.Contains(plan, staging) != waits {
			t.Errorf("a host with env=%s waits for staging: %t, but the plan says: %s", env, waits, plan)
		}
	}
}

func TestThePlanNamesTheFlagForListedLabels(t *testing.T) {
	status := &session.Fleet{FleetStatus: &api.FleetStatus{Rollout: &api.Rollout{
		History: []api.Pushed{{Number: 6, Targets: 3}},
	}}}
	pushed := list.List{Machines: []list.Listed{{Name: "web4", Labels: map[string]string{"role": "web"}}}}

	for name, c := range map[string]struct {
		hostname string
		fetchErr error
		want     bool
	}{
		"its own name is listed": {hostname: "web4", want: true},
		"it is not listed":       {hostname: "web5"},
		"the list is unknown":    {hostname: "web5", fetchErr: io.EOF, want: true},
	} {
		host := &target{}
		host.Name, host.Hostname, host.Action = "root@192.0.2.4", c.hostname, hostplan.Install
		j := &job{targets: []*target{host}, fetchList: func(int) (list.List, error) { return pushed, c.fetchErr }}
		if plan := strings.Join(j.firstPushes(status), " "); strings.Contains(plan, "--labels-from") != c.want {
			t.Errorf("%s, but the plan says: %s", name, plan)
		}
	}
}
