package voters

import (
	"sync"
	"testing"
	"time"

	"pace-node/internal/join/formation"
	"pace-node/internal/wire"
	"pace-node/test/sim"
)

// Between two modes a machine has no replica. Requests that arrive then may fail, but must not crash or hang it.
func TestRequestsBetweenTwoModes(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.Founder(), s.New()
		var wg sync.WaitGroup
		defer wg.Wait()
		b.Start(s.At("node.move.closed.after", func() {
			for _, what := range []string{"node", "overview", "recover", "doctor", "stale", "audit", "backup"} {
				wg.Go(func() { b.API().Status(s.Context(), sim.Admin, wire.StatusRequest{What: what}) })
			}
			for _, op := range []string{"list", "show", "resume", "reprovision"} {
				wg.Go(func() { b.Queue(op, b.ID()) })
			}
			wg.Go(func() { b.Approve(a) })
			wg.Go(func() { b.Write(9) })
			wg.Go(func() { b.Do(wire.ChangeRequest{Op: "transfer"}) })
			wg.Go(func() { b.MetricsPage() })
			wg.Go(func() { a.SendStep(b, wire.StepInventory, nil) })
			time.Sleep(3 * time.Second)
		}))

		a.MakeVoter(a.Enroll(b))
		s.Must(a.Demote(b))
		s.Soon(b.Follows(a))
		s.Must(a.Remove(b))
		s.Soon(b.Is(formation.Solitary), b.Leads)
	})
}
