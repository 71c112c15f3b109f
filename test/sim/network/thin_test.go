package network

import (
	"net/netip"
	"strings"
	"testing"

	"pace-node/internal/fleet"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

func TestLearnerGetsALargeStateOverAThinLink(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader := s.Founder()
		for i := range 300 {
			member := fleet.NewMember{
				ID: sim.ID(i), Key: sim.Key(i).Public(),
				Name: strings.Repeat("x", fleet.MaxName), Format: fleet.Format,
				Labels: map[string]string{"room": strings.Repeat("x", 500)},
			}
			_, err := leader.Propose(s.Context(), fleet.Command{Payload: fleet.Approve{Member: member}})
			s.Must(err)
		}

		link := &netsim.Link{BytesPerSecond: 16_000}
		s.TCP.Route(func(_, _ netip.Addr) *netsim.Link { return link })
		learner := s.Start(sim.InvitedBy(leader))
		s.Soon(learner.Follows(leader))
		s.Now(func() bool { return link.Carried() < 2*len(leader.View().Snapshot()) })
	})
}
