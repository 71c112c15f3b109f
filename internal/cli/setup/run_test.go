package setup

import (
	"testing"

	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
)

func TestPoolsIDCountsOnlyIfHostAndVoterAgree(t *testing.T) {
	key := identity.NewPrivateKey([32]byte{1}).Public()
	pool := map[string]string{"role": "render"}
	pooled, other := fleet.PoolID("fleet", pool, "render1"), identity.NewPrivateKey([32]byte{2}).Public().MachineID()

	for _, test := range []struct{ host, voter, want string }{
		{pooled, pooled, pooled},
		{pooled, key.MachineID(), key.MachineID()},
		{key.MachineID(), pooled, key.MachineID()},
		{other, other, key.MachineID()}, // A hacked voter may be the host itself.
	} {
		host := &target{}
		host.Node.Key, host.Node.FleetID, host.Node.Invited = key, "fleet", pool
		host.Node.ID = test.host
		host.member.ID, host.member.Name = test.voter, "render1"
		if got := host.id(); got != test.want {
			t.Errorf("%+v: got %s", test, got)
		}
	}
}
