package network

import (
	"net/netip"
	"strings"
	"testing"

	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

func TestLearnerGetsALargeStateOverAThinLink(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader := s.Founder()
		for i := range 300 {
			approve := fleet.Approve(sim.ID(i), sim.Key(i).Public(), strings.Repeat("x", fleet.MaxName), "", "",
				wire.Endpoints{}, fleet.Format, "", 0, false)
			approve.Labels = map[string]string{"room": strings.Repeat("x", 500)}
			_, err := leader.Propose(s.Context(), approve)
			s.Must(err)
		}

		link := &netsim.Link{BytesPerSecond: 16_000}
		s.TCP.Route(func(_, _ netip.Addr) *netsim.Link { return link })
		learner := s.Start(sim.InvitedBy(leader))
		s.Soon(learner.Follows(leader))
		s.Now(func() bool { return link.Carried() < 2*len(leader.View().Snapshot()) })
	})
}
