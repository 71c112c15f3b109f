//go:build linux && packages

package fleet

import (
	"testing"

	"pace-node/test/packages/kit"
)

// The group cannot read the machine's key, which a connection to the leader needs.
func TestGroupChangesTheFleetOnAVoterThatDoesNotLead(t *testing.T) {
	hosts := kit.BootFleet(t, kit.New, 2, 1)
	leader, voter, learner := hosts[0], hosts[1], hosts[2]
	voter.Run("useradd -G pace-admin op")
	learner.Run("useradd -G pace-admin op")

	voter.Until("su op -c 'pacectl set enrollment.per-source=63'")
	learner.Try("su op -c 'pacectl set enrollment.per-source=62'").Fails()
	learner.Try("su op -c 'pace-node --enroll-auto-approve=1h'").Fails()
	leader.Run("pacectl set | grep enrollment.per-source").Contains("63")

	// The service's state directory belongs to another account, which is no fault.
	voter.Run("su op -c 'pacectl doctor --state-dir=/var/lib/pace-node'")
}
