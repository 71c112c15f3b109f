package fleet

import (
	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

// Dissolution is a committed order to merge this fleet into another one. Only a recovery cancels it.
type Dissolution struct {
	wire.DissolveOrder
	Raw      []byte // the encoded order, for members that were offline
	Revision uint64 // of the command
}

// Dissolving returns the committed order, or nil.
func (v *View) Dissolving() *Dissolution { return v.dissolving }

// SignDissolve returns a voter's order to merge the fleet fleetID into survivor, which has the given leader.
func SignDissolve(fleetID, survivor, leader string, leaderKey identity.PublicKey, endpoint, signer string,
	key identity.PrivateKey) wire.DissolveOrder {
	o := wire.DissolveOrder{
		OldCluster: fleetID, Survivor: survivor, Signer: signer,
		LeaderID: leader, LeaderKey: leaderKey, LeaderEndpoint: endpoint,
	}
	o.Signature = key.Sign(o.Message())
	return o
}

// OrderRefusals lists the reasons that CheckOrder returns. They are also metric labels.
var OrderRefusals = []string{"other-cluster", "into-itself", "signer-not-a-voter", "leader-key", "bad-signature"}

// CheckOrder returns why a member must refuse an order, or "". It does not check the pin.
// member is View.Member, or looks in the approval if the machine has no state yet.
func CheckOrder(fleetID string, member func(id string) (Member, bool), o *wire.DissolveOrder) string {
	signer, known := member(o.Signer)
	switch {
	case fleetID == "" || o.OldCluster != fleetID:
		return "other-cluster"
	case o.Survivor == fleetID:
		return "into-itself"
	case !known || signer.Role != RoleVoter:
		return "signer-not-a-voter"
	case checkKey(o.LeaderKey) != nil:
		return "leader-key"
	case !identity.Verify(signer.Key, o.Message(), o.Signature):
		return "bad-signature"
	}
	return ""
}

// DissolveInto commits an encoded order.
func DissolveInto(order []byte, by string, at int64) Command {
	return Command{Kind: KindDissolveInto, Order: order, By: by, At: at}
}

func applyDissolveInto(ch *change, c *Command) *refusal {
	order, err := wire.DecodeDissolveOrder(c.Order)
	if err != nil {
		return refuse("Upgrade the leader.", "cannot read the merge order")
	}
	if reason := CheckOrder(ch.Cluster(), ch.Member, &order); reason != "" {
		return refuse("For details, run: pacectl status", "invalid merge order: %s", reason)
	}
	ch.dissolving = &Dissolution{order, c.Order, ch.Revision()}
	ch.result.Changed |= ChangedDissolving
	ch.audit("dissolve-into", order.LeaderID, order.Survivor+" at "+order.LeaderEndpoint)
	return nil
}

// checkNotDissolving refuses approvals during a merge, because a new member would be left behind.
func (v *View) checkNotDissolving() *refusal {
	if d := v.dissolving; d != nil {
		return refuse("Run this on that fleet's leader, at "+d.LeaderEndpoint,
			"this fleet is merging into the fleet %s, so it cannot approve machines", clip(d.Survivor))
	}
	return nil
}
