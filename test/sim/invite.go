package sim

import (
	"pace-node/internal/node"
	"pace-node/internal/wire"
)

// InvitedBy sets --join to a new invite of the leader's fleet.
func InvitedBy(leader *Machine) Option {
	leader.sim.Helper()
	request := wire.ChangeRequest{Op: "invite", Seconds: 3600, Uses: 1}
	answer, err := leader.API().Change(leader.sim.Context(), Admin, request)
	leader.sim.Must(err)
	return func(c *node.Config) { c.Settings.Join = answer.Text }
}
