package voters

import (
	"sync"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/formation"
	"pace-node/test/sim"
)

// Between two modes a machine has no replica. Requests that arrive then may fail, but must not crash or hang it.
func TestRequestsBetweenTwoModes(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.Founder(), s.New()
		var wg sync.WaitGroup
		defer wg.Wait()
		b.Start(s.At("node.move.closed.after", func() {
			none, self := api.None{}, api.MachineRef{ID: b.ID()}
			for _, request := range []api.Request{
				api.GetNode.With(none), api.GetOverview.With(none), api.GetDiagnostics.With(none),
				api.GetAudit.With(none), api.ListStale.With(api.StaleRequest{}),
				api.GetBackupPart.With(api.BackupRequest{}),
				api.PreviewRecovery.With(none), api.ListQueue.With(none), api.ShowQueue.With(self),
				api.Resume.With(api.ResumeRequest{}), api.Reapply.With(api.ApplyRequest{ID: self.ID}),
			} {
				wg.Go(func() { b.Do(request) })
			}
			wg.Go(func() { b.Approve(a) })
			wg.Go(func() { b.Write(9) })
			wg.Go(func() { b.Do(api.HandOver.With(api.MachineRef{})) })
			wg.Go(func() { b.MetricsPage() })
			wg.Go(func() { sim.SendStep(a, b, api.OrderInventory, api.None{}) })
			time.Sleep(3 * time.Second)
		}))

		a.MakeVoter(a.Enroll(b))
		s.Must(a.Demote(b))
		s.Soon(b.Follows(a))
		s.Must(a.Remove(b))
		s.Soon(b.Is(formation.Solitary), b.Leads)
	})
}
