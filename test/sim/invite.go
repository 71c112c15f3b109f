package sim

import (
	"pace-node/internal/api"
	"pace-node/internal/node"
)

// InvitedBy sets --join to a new invite of the leader's fleet.
func InvitedBy(leader *Machine) Option {
	leader.sim.Helper()
	request := api.InviteRequest{Seconds: 3600, Uses: 1}
	answer, err := api.CreateInvite.Call(leader.sim.Context(), leader.API().AsAdmin, request)
	leader.sim.Must(err)
	return func(c *node.Config) { c.Settings.Join = answer.Invite }
}
