package cli

// "pacectl use" can save several ssh hosts. A command chooses a working host before it sends its first request, so that
// no change is sent twice.

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli/workstation"
	"pace-node/internal/config"
	"pace-node/internal/formation"
)

// probeTimeout is how long a host's node may take to describe itself.
const probeTimeout = 10 * time.Second

func (a *app) hasSeveralHosts() bool { return len(a.hosts) > 1 }

// connect starts "pacectl relay" over ssh, which passes requests to the host's node. If there are several hosts,
// it chooses the first voter that has a leader.
func (a *app) connect() error {
	if !a.hasSeveralHosts() {
		return a.tryPacectl([]string{"relay"}, a.startRelay)
	}

	var problems []string
	withoutLeader := ""
	for _, name := range a.hosts {
		a.via = name
		hasLeader, err := a.probeHost()
		if hasLeader {
			a.preferHost(problems)
			return nil
		}

		a.disconnect()
		switch {
		case a.ctx.Err() != nil:
			return a.ctx.Err()
		case err != nil:
			problems = append(problems, name+": "+api.FailureOf(err).Reason)
		default:
			problems = append(problems, name+": it has no leader")
			withoutLeader = name
		}
	}

	if withoutLeader != "" { // A voter without a leader can still wait for an election, or show the status.
		a.via = withoutLeader
		return a.tryPacectl([]string{"relay"}, a.startRelay)
	}
	return &api.Failure{Code: api.CodeNoAnswer, Exit: config.ExitNoAnswer,
		Reason: "none of your hosts works: " + strings.Join(problems, "; "),
		Remedy: "Start one of them, or choose other voters with: pacectl use HOST..."}
}

// probeHost connects to a.via, and fails unless that is a voter of the fleet in use.
func (a *app) probeHost() (hasLeader bool, err error) {
	if err := a.tryPacectl([]string{"relay"}, a.startRelay); err != nil {
		return false, err
	}

	ctx, cancel := context.WithTimeout(a.ctx, probeTimeout)
	defer cancel()
	node, err := api.GetNode.Call(ctx, a.sendToRelay, api.None{})
	if err != nil {
		return false, err
	}

	switch fleetID, _, _ := strings.Cut(node.FleetID, "@"); {
	case fleetID != a.hostsFleet:
		return false, fmt.Errorf("it is no longer in fleet %s", a.hostsFleet)
	case node.Mode == formation.Learner.String():
		return false, fmt.Errorf("it is no longer a voter of fleet %s", a.hostsFleet)
	}
	return node.Leader != nil && node.View.LeaderSilentMS == 0, nil
}

// preferHost moves a.via to the front, so that later commands do not wait for the hosts that have just failed.
func (a *app) preferHost(problems []string) {
	if len(problems) == 0 {
		return
	}
	a.note("using %s instead of %s", a.via, strings.Join(problems, "; "))

	old := a.hosts
	at := slices.Index(old, a.via)
	a.hosts = slices.Concat(old[at:], old[:at])
	_ = workstation.Update(func(d *workstation.State) error { // Ignore an error: the order is only an optimization.
		if slices.Equal(d.InUse(), old) {
			d.Use(a.hosts...)
		}
		return nil
	})
}
