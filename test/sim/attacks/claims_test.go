package attacks

import (
	"testing"

	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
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
		s.Must(leader.Connect(hacked.PrivateKey(), hacked.Addr).Call(wire.MethodHello, sim.JSON(claim)))

		s.Soon(leader.Reports(alert, hacked.Name))
		s.Now(sim.Not(leader.Reports(alert, hacked.Key().String())))
	})
}

func TestVoterCannotFlushItsTracesFromOtherVotersLogs(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		hacked, honest, late := s.ThreeVoters()
		late.Stop()
		accomplice := sim.Key(0).Public()
		s.Must(hacked.PreApprove(sim.ID(0), accomplice))
		for range 1000 {
			s.Must(hacked.Write(9))
		}
		s.Equal(hacked.View().Audit()[0].What, "set")

		honest.Restart() // This must not repeat the line.
		s.Soon(sim.Agree(hacked, honest, late.Start()))
		for _, voter := range []*sim.Machine{honest, late} {
			s.Equal(len(s.Log.Lines("on="+voter.Name, accomplice.String(), hacked.Key().String())), 1)
		}
	})
}
