package node

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/wire"
)

// relayTimeout is how long a status request waits for the leader before it falls back on local knowledge.
const relayTimeout = 2 * time.Second

// leaderStatus fetches a status from the leader for this machine's administrator, and reports whether it got one.
func (n *Node) leaderStatus(ctx context.Context, p api.Peer, what string, reply any) bool {
	if !p.Local || n.isLeader() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	return n.callMember(ctx, n.leader().id, wire.VerbStatus, wire.StatusRequest{What: what}, reply) == nil
}

// overview is the fleet's status for people. Only the leader knows every machine's state and the join requests,
// so other machines take those parts from it. The conditions are always this machine's own.
func (n *Node) overview(ctx context.Context, p api.Peer) (json.RawMessage, error) {
	out, err := n.clusterStatus(ctx)
	if err != nil {
		return nil, err
	}
	var leader api.ClusterStatus
	if n.leaderStatus(ctx, p, "overview", &leader) {
		out.Members, out.Rollout, out.Waiting = leader.Members, leader.Rollout, leader.Waiting
		for i, m := range out.Members {
			out.Members[i].Self = m.ID == n.id
		}
		return encode(out)
	}
	if access, _ := n.Access(p); n.isLeader() && (p.Local || access == wire.AccessAdministrator) {
		list, _ := n.enrollList(ctx) // empty if leadership has just moved
		out.Waiting = slices.DeleteFunc(list.Rows, func(r api.EnrollRow) bool {
			return r.Decision != api.DecisionWaiting
		})
	}
	return encode(out)
}
