package leader

// A new firewall rule usually spares open connections, so a fleet keeps working after a voter's port has closed.
// But no machine can then join or reconnect. So the leader has members open new connections to each voter.
//
// In this file, the voters test each other. learner_ports.go adds the learners, because a rule may admit only voters.

import (
	"context"
	"net/netip"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/util/async"
)

// closedPorts returns a link for each voter that has a port which no other voter reaches.
func (t *Term) closedPorts(ctx context.Context) []link {
	self, _ := t.manager.Status().Self()
	voters := append([]fleet.Member{self}, t.activeFollowers()...)
	links := make([]link, len(voters))
	async.Parallel(voters, len(voters), func(i int, voter fleet.Member) {
		// Each voter starts with the next one, to share the work.
		links[i] = t.askVoters(ctx, slices.Concat(voters[i+1:], voters[:i]), voter)
	})
	return slices.DeleteFunc(links, func(l link) bool { return len(l.unreachable) == 0 })
}

// askVoters asks one tester after another, until each port of the voter has been reached.
func (t *Term) askVoters(ctx context.Context, testers []fleet.Member, voter fleet.Member) link {
	result := link{to: voter, fromAll: true}
	var byAny api.ReachedPorts
	for _, tester := range testers {
		reached, err := t.askToTry(ctx, tester, api.VoterTrial{ID: voter.ID, Anew: true})
		if err != nil {
			continue
		}

		if reached.OnlyAt.IsValid() && t.manager.IsUnannouncedForward(ctx, voter, tester, reached.OnlyAt) {
			result.forward = reached.OnlyAt
		} else if reached.FleetPort {
			byAny.FleetPort = true
		}
		byAny.RaftPort = byAny.RaftPort || reached.RaftPort
		if byAny.FleetPort && byAny.RaftPort {
			return link{}
		}
		result.from = append(result.from, tester)
	}

	if byAny.FleetPort {
		result.forward = netip.AddrPort{}
	}
	if len(result.from) > 0 {
		result.unreachable = t.unreachable(ctx, voter, byAny)
	}
	return result
}
