package backend

import (
	"context"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/membership"
	"pace-node/internal/util/async"
)

const (
	// maxLearnersAsked is how many learners TestPorts asks, besides the voters.
	maxLearnersAsked = 3
	// dialBackTimeout lets a member wait for its own dials to time out, and still answer before doctor gives up.
	dialBackTimeout = membership.CallTimeout + 2*time.Second
)

// TestPorts has other members open new connections to this voter, because a new firewall rule usually spares the
// open ones. A member that does not answer is left out of the result. On a learner, it returns no ports.
func (b *Backend) TestPorts(ctx context.Context, _ api.Sender, _ api.None) (api.PortTests, error) {
	status := b.Manager.Status()
	self, _ := status.Self()
	if self.Role != fleet.RoleVoter {
		return api.PortTests{Ports: []api.PortTest{}}, nil
	}

	testers := b.portTesters(status.Fleet)
	results := make([]api.DialBackResult, len(testers))
	errs := make([]error, len(testers))
	async.Parallel(testers, len(testers), func(i int, tester fleet.Member) {
		results[i], errs[i] = b.askToDialBack(ctx, tester.ID)
	})

	fleetPort := api.PortTest{Name: "fleet port", Endpoint: self.Endpoints.Fleet}
	raftPort := api.PortTest{Name: "consensus port", Endpoint: self.Endpoints.Raft}
	for i, tester := range testers {
		if errs[i] != nil {
			continue
		}
		name := status.NameOf(tester.ID)
		fleetPort.Add(name, results[i].FleetPort)
		if tester.Role == fleet.RoleVoter { // The consensus port accepts only voters.
			raftPort.Add(name, results[i].RaftPort)
		}
	}

	if status.Fleet.CountRole(fleet.RoleVoter) == 1 { // No machine needs the consensus port yet.
		return api.PortTests{Ports: []api.PortTest{fleetPort}}, nil
	}
	return api.PortTests{Ports: []api.PortTest{fleetPort, raftPort}}, nil
}

// portTesters returns the online members to ask. A rule may let only some senders in, so they are all other voters,
// and a few learners.
func (b *Backend) portTesters(view *fleet.View) []fleet.Member {
	var voters, learners []fleet.Member
	for m := range view.Members() {
		if m.ID == b.Env.ID || !b.Manager.Online(m) {
			continue
		}
		if m.Role == fleet.RoleVoter {
			voters = append(voters, m)
		} else if len(learners) < maxLearnersAsked {
			learners = append(learners, m)
		}
	}
	return append(voters, learners...)
}

// askToDialBack returns which ports of this voter a member has reached. An error means that the member gave no answer.
func (b *Backend) askToDialBack(ctx context.Context, id string) (api.DialBackResult, error) {
	session, err := b.Manager.Session(id)
	if err != nil {
		return api.DialBackResult{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, dialBackTimeout)
	defer cancel()
	return api.DialBack.Call(ctx, api.Over(session), api.None{})
}
