package fleet

import (
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

// A merge moves all members of this fleet into another fleet, the survivor. A voter signs the order, and the leader
// commits it. Each member then asks to join the survivor.

// Merge is a committed order to merge this fleet into another one.
// Only a recovery ("pacectl recover" or "pacectl restore") cancels the order.
type Merge struct {
	wire.MergeOrder
	Raw      []byte // the encoded order, for members that were offline
	Revision uint64 // the revision of the fleet's state in which the order was committed
}

// Merging returns the committed order, or nil.
func (v *View) Merging() *Merge { return v.merging }

// SignMerge returns a voter's order to merge the fleet fleetID into survivor, which has the given leader.
// endpoint is that leader's address. signer and key are the id and the private key of the voter that signs.
func SignMerge(fleetID, survivor, leader string, leaderKey identity.PublicKey, endpoint, signer string,
	key identity.PrivateKey) wire.MergeOrder {
	o := wire.MergeOrder{
		OldFleetID: fleetID, Survivor: survivor, Signer: signer,
		LeaderID: leader, LeaderKey: leaderKey, LeaderEndpoint: endpoint,
	}
	o.Signature = key.Sign(o.Message())
	return o
}

// OrderRefusals lists the reasons that CheckOrder returns. They are also metric labels.
var OrderRefusals = []string{"other-cluster", "into-itself", "signer-not-a-voter", "leader-key", "bad-signature"}

// CheckOrder returns why a member must refuse a merge order, or "". It does not check whether --fleet-id allows
// the survivor.
//
// fleetID is the id of the member's own fleet. findMember looks up a machine of that fleet by id, in the fleet's state.
// A new member may have no state yet. Its findMember then uses the voters that were listed in its join approval.
func CheckOrder(fleetID string, findMember func(id string) (Member, bool), o *wire.MergeOrder) string {
	signer, known := findMember(o.Signer)
	switch {
	case fleetID == "" || o.OldFleetID != fleetID:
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

// MergeInto validates a merge order, and stores it.
type MergeInto struct {
	Order []byte `json:"order"` // an encoded wire.MergeOrder
}

func (c MergeInto) apply(tx *transaction) *refusal {
	order, err := wire.DecodeMergeOrder(c.Order)
	if err != nil {
		return refuse("Upgrade the leader.", "cannot read the merge order")
	}
	if reason := CheckOrder(tx.FleetID(), tx.Member, &order); reason != "" {
		return refuse("For details, run: pacectl status", "invalid merge order: %s", reason)
	}

	tx.merging = &Merge{MergeOrder: order, Raw: c.Order, Revision: tx.Revision()}
	tx.result.Changed |= ChangedMerging
	tx.audit(ActionMergeInto, order.LeaderID, order.Survivor+" at "+order.LeaderEndpoint)
	return nil
}

// checkNotMerging refuses approvals during a merge, because a new member would be left behind.
func (v *View) checkNotMerging() *refusal {
	if merge := v.merging; merge != nil {
		return refuse("Run this on that fleet's leader, at "+merge.LeaderEndpoint,
			"this fleet is merging into the fleet %s, so it cannot approve machines", clip(merge.Survivor))
	}
	return nil
}
