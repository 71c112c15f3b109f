package node

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/identity"
	"pace-node/internal/invite"
	"pace-node/internal/wire"
)

// This file is the fleet's side of invites. The joining machine's side is in invitee.go.

// forwardTimeout bounds a voter's wait for the leader, so that the joiner can try the next voter.
const forwardTimeout = 4 * time.Second

// createInvite records a new invite on the leader. The answer's text is the invite, without a key to trust.
func (n *Node) createInvite(ctx context.Context, r wire.ClusterRequest, by string) (wire.ClusterAnswer, error) {
	inv := invite.Invite{Fleet: n.View().Cluster()}
	n.cfg.Entropy(inv.Secret[:])
	self := fleet.Member{Key: n.Key(), Endpoints: n.endpoints()}
	for _, m := range append([]fleet.Member{self}, n.askedVoters()...) {
		if wire.ValidEndpoint(m.Endpoints.FC) && len(inv.Voters) < invite.MaxVoters {
			inv.Voters = append(inv.Voters, invite.Voter{Key: m.Key, Endpoint: m.Endpoints.FC})
		}
	}
	if len(inv.Voters) == 0 {
		return wire.ClusterAnswer{}, wire.NewError(wire.CodeRefusedByRule,
			"cannot create an invite: no voter has a network address", "pacectl doctor")
	}
	now := time.Now().Unix()
	record := fleet.Invite{Hash: fleet.InviteHash(inv.Secret[:]), Expires: now + r.Seconds, Uses: r.Uses}
	res, err := n.propose(ctx, fleet.CreateInvite(record, by, now))
	if err != nil {
		return wire.ClusterAnswer{}, err
	}
	return wire.ClusterAnswer{Revision: res.Revision, Text: inv.Encode()}, nil
}

func (n *Node) listInvites() (json.RawMessage, error) {
	if n.Mode() == formation.Learner {
		return nil, n.notLeader("only voters know the invites")
	}
	out := api.InviteList{V: api.DocumentVersion, Invites: []api.InviteStatus{}}
	for _, i := range n.View().Invites() {
		if i.Active(time.Now().Unix()) {
			row := api.InviteStatus{ID: i.ID(), Expires: i.Expires, Uses: i.Uses, Used: i.Used}
			out.Invites = append(out.Invites, row)
		}
	}
	return encode(out)
}

// Redeem implements api.Backend.
func (n *Node) Redeem(ctx context.Context, p api.Peer, r wire.RedeemRequest) (wire.RedeemAnswer, error) {
	v, leader := n.View(), n.leader()
	if r.Fleet != v.Cluster() {
		return wire.RedeemAnswer{}, wire.NewError(wire.CodeRefusedByRule, "that machine has left the fleet", "")
	}
	if leader.key.IsZero() {
		return wire.RedeemAnswer{}, wire.NewError(wire.CodeBusy, "the fleet has no leader", "")
	}
	ans := wire.RedeemAnswer{LeaderKey: leader.key.String()}
	if n.Mode() == formation.Learner {
		ans.Refused = "the invite names a machine that is no longer a voter"
		return ans, nil
	}
	// Anybody can send this request. Only one that spends a use may reach the leader and its disk.
	hash := fleet.InviteHash(r.Secret)
	if trial := v.Try(fleet.UseInvite(hash, r.ID, p.Key, "", time.Now().Unix())); trial.Changed == 0 {
		ans.Refused = trial.Err
		return ans, nil
	}
	ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	_, err := n.askLeader(ctx, wire.ClusterRequest{Op: "use-invite", ID: r.ID, Key: p.Key.String(), Value: hash})
	var refused *wire.Error
	if errors.As(err, &refused) && refused.Code == wire.CodeRefusedByRule {
		ans.Refused, err = refused.Text, nil
	}
	return ans, err
}

// useInvite commits a use that a voter has forwarded. The leader's clock decides whether the invite has expired.
func (n *Node) useInvite(ctx context.Context, r wire.ClusterRequest, by string) (wire.ClusterAnswer, error) {
	key, err := identity.ParsePublicKey(r.Key)
	if err != nil {
		return wire.ClusterAnswer{}, err
	}
	res, err := n.propose(ctx, fleet.UseInvite(r.Value, r.ID, key, by, time.Now().Unix()))
	return wire.ClusterAnswer{Revision: res.Revision}, err
}
