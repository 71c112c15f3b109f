package attacks

import (
	"testing"

	"pace-node/internal/fleet"
	"pace-node/internal/wire"
	"pace-node/test/sim"
)

// The control is TestNobodyFollowsARecoveryUnasked, where a person follows a real recovery.
func TestClaimedRecoveryOffersNoKeyToFollow(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		const alert = "fleet-recovered-elsewhere"
		s.Allow(alert)
		leader, hacked := s.Pair()
		hacked.Stop()

		claim := wire.Hello{
			ID: hacked.ID(), FleetID: leader.FleetID(), Epoch: 1,
			Wire: []int{wire.ProtocolVersion}, Format: fleet.Format,
		}
		s.Must(leader.Connect(hacked.PrivateKey(), hacked.Addr).Call(wire.VerbHello, sim.JSON(claim)))

		s.Soon(leader.Reports(alert, hacked.Name))
		s.Now(sim.Not(leader.Reports(alert, hacked.Key().String())))
	})
}
