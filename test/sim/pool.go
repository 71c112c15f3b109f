package sim

import (
	"os"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/membership/invite"
	"pace-node/internal/node"
)

// PoolInvite returns a lasting invite of m's fleet, for the pool with the label role=ROLE. m must lead.
func (m *Machine) PoolInvite(role string) *invite.Invite {
	m.sim.Helper()
	labels := map[string]string{"role": role}
	request := api.InviteRequest{Seconds: fleet.MaxInviteSeconds, Uses: 100_000, Labels: labels, Pool: true}
	inv, err := invite.Parse(Ask(m, api.CreateInvite, request).Invite)
	m.sim.Must(err)
	inv.Labels, inv.Pool = labels, true // pacectl adds these.
	return inv
}

// Joining sets --join.
func Joining(inv *invite.Invite) Option {
	return func(c *node.Config) { c.Settings.Join = inv.Encode() }
}

// Reimage cuts m's power if it runs, empties its state directory, and starts it with its options.
func (m *Machine) Reimage() *Machine {
	m.sim.Helper()
	if m.Running() {
		m.Crash()
	}
	m.sim.Must(os.RemoveAll(m.Dir))
	return m.Start()
}
