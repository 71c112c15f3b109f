package voters

import (
	"net/http"
	"testing"
	"time"

	"pace-node/internal/node"
	"pace-node/test/sim"
)

// isReady asks /readyz of a machine, from that machine itself.
func isReady(s *sim.Sim, m *sim.Machine) sim.Check {
	client := http.Client{Transport: &http.Transport{DialContext: s.TCP.Dialer(m.Addr), DisableKeepAlives: true}}
	return func() bool {
		response, err := client.Get("http://" + m.Addr.String() + ":6690/readyz")
		s.Must(err)
		defer response.Body.Close()
		return response.StatusCode == http.StatusOK
	}
}

func TestRestartedVoterIsReadyOnceItHasKnownALeader(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, c := s.ThreeVoters(func(c *node.Config) { c.Settings.AdminListen = ":6690" })
		s.Cut(sim.Around(c))
		c.Restart()
		s.During(30*time.Second, sim.Not(isReady(s, c)))

		s.Heal()
		s.Soon(isReady(s, c))

		a.Crash() // An election makes nobody unready.
		s.During(20*time.Second, isReady(s, b), isReady(s, c))
	})
}
