package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pace-node/internal/consensus"
	"pace-node/internal/fleet"
	"pace-node/internal/wire"
)

// goneEvery is how often it is looked whether a member that is being taken out of consensus is gone.
const goneEvery = 50 * time.Millisecond

// electionLasts is after how long without a leader it is no election any more that keeps the voters from having one.
const electionLasts = 6 * time.Second

// hintQuorum is the way out of a fleet that has lost its quorum.
const hintQuorum = "Start the other voters. If they are lost for good, run on one remaining machine: pacectl recover"

// gone answers the verb that removes a voter, once it is out of consensus and out of the roster. A leader that is itself
// named hands over first, and the next one does the rest: own says that whoever asked waits for that.
func (n *Node) gone(ctx context.Context, id string, own bool, ans wire.ClusterAnswer) (wire.ClusterAnswer, error) {
	tick := time.NewTicker(goneEvery)
	defer tick.Stop()
	cluster, name := n.view.Load().Cluster(), n.nameOf(id)
	for {
		v := n.view.Load()
		if _, still := v.Member(id); !still || v.Cluster() != cluster {
			ans.Revision = v.Revision()
			ans.Text = name + " is removed, and its key is revoked."
			if own {
				ans.Text = name + " has left. Its key is not revoked."
			}
			return ans, nil
		}
		if !n.isLeader() && own {
			return wire.ClusterAnswer{}, n.notLeading("Run this on the leader.")
		}
		if !n.isLeader() {
			return ans, nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return wire.ClusterAnswer{}, wire.NewError(wire.CodeBusy, fmt.Sprintf(
				"removing %s did not finish within %s; the leader keeps trying", name, proposeTimeout), hintQuorum)
		}
	}
}

// stepDown hands leadership over because this machine is to lose its vote, and says where the verb is to be asked again:
// nobody takes a log from a leader that is no voter any more.
func (n *Node) stepDown(ctx context.Context) error {
	b := n.serving.Load()
	if err := b.handOver(ctx, ""); err != nil && !errors.Is(err, consensus.ErrNotLeader) {
		return wire.NewError(wire.CodeRefusedByRule,
			"this machine is the leader, and no other voter took over: "+err.Error(), hintQuorum)
	}
	ctx, cancel := context.WithTimeout(ctx, electionLasts)
	defer cancel()
	tick := time.NewTicker(goneEvery)
	defer tick.Stop()
	for l := n.leader(); l.id == "" || l.id == n.id; l = n.leader() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return n.notLeading("Run this on the leader.")
		}
	}
	return n.notLeader("Run this on the leader.")
}

// transfer hands leadership to the voter of an id, or with none to any.
func (n *Node) transfer(ctx context.Context, id string) (wire.ClusterAnswer, error) {
	b, v := n.serving.Load(), n.view.Load()
	m, ok := v.Member(id)
	switch {
	case id != "" && (!ok || m.Role != fleet.RoleVoter):
		return wire.ClusterAnswer{}, wire.NewError(wire.CodeRefusedByRule, n.nameOf(id)+" is not a voter",
			"To list the machines, run: pacectl machines")
	case id == n.id:
		return wire.ClusterAnswer{}, wire.NewError(wire.CodeRefusedByRule, n.nameOf(id)+" is already the leader",
			"To see the leader, run: pacectl status")
	}
	err := b.handOver(ctx, id)
	switch {
	case errors.Is(err, consensus.ErrNobody), errors.Is(err, consensus.ErrTimeout):
		return wire.ClusterAnswer{}, wire.NewError(wire.CodeRefusedByRule,
			"cannot hand over leadership: "+err.Error(), "To see which voters are online, run: pacectl machines")
	case err != nil:
		return wire.ClusterAnswer{}, n.notLeading("Run this on the leader.")
	}
	return wire.ClusterAnswer{Revision: v.Revision(), Text: "Leadership was handed over."}, nil
}

// leaderlessHint says why nobody leads, and what to do.
func (n *Node) leaderlessHint() string {
	v := n.view.Load()
	voters, heard := 0, 0
	for _, m := range v.Voters() {
		voters++
		if m.ID == n.id || n.hub.ByKey(m.Key) != nil {
			heard++
		}
	}
	silent := n.leaderSilent()
	if silent < electionLasts {
		return "The voters are electing a leader. Try again in a few seconds."
	}
	return fmt.Sprintf("No leader for %s. An election needs %d of %d voters, and this machine reaches %d. ",
		silent.Truncate(time.Second), voters/2+1, voters, heard) + hintQuorum
}
