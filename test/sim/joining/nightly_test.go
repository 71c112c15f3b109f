//go:build nightly

package joining

import (
	"fmt"
	"testing"
	"time"

	"pace-node/internal/fleet"
	"pace-node/test/sim"
)

func TestMachineSaysThatTheFleetIsFull(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader, gone := s.Pair()
		gone.Stop()
		for i := range fleet.MaxMembers - 2 {
			member := fleet.NewMember{
				ID: sim.ID(i), Key: sim.Key(i).Public(), Name: fmt.Sprint("pc-", i),
				Endpoints: sim.Endpoints(gone.Addr), Format: fleet.Format,
			}
			approve := fleet.Approve{Member: member}
			_, err := leader.Propose(s.Context(), fleet.NewCommand(approve, leader.Key().String(), time.Now().Unix()))
			s.Must(err)
		}

		uninvited := s.Start()
		fromImage := s.Start(sim.InvitedBy(leader))
		s.Within(time.Minute, fromImage.Reports(inviteFailed, "full"), uninvited.Reports("join-failing", "full"))
		s.Equal(leader.View().Invites()[0].Used, 0)

		s.Must(leader.Remove(gone))
		s.Within(2*time.Minute, fromImage.LedBy(leader))
	})
}
