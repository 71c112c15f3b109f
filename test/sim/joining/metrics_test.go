package joining

import (
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/metrics"
	"pace-node/test/sim"
)

func TestNewNodeHasAllMetricsAndDocuments(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a := s.Founder()
		page := a.MetricsPage()
		for _, series := range metrics.All {
			s.Contains(page, "\n"+series.Name)
		}
		s.Contains(page, `pace_formation_mode{mode="solitary"} 1`, `pace_formation_mode{mode="learner"} 0`,
			"pace_consensus_is_leader 1", `pace_fleet_members{role="voter"} 1`)

		for _, view := range []api.View{
			a.Status().View, a.Fleet().View,
			sim.Ask(a, api.GetConditions, api.None{}).View, sim.Ask(a, api.GetAudit, api.None{}).View,
		} {
			s.Equal(view.Revision, a.View().Revision())
		}
	})
}

func TestMetricsFollowAJoin(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, c := s.Founder(), s.Start(), s.Start()
		s.Soon(a.Counts("pace_enrollment_waiting", 2), a.Counts("pace_enrollment_requests_total", 2))
		s.Must(a.Reject(b.ID()))
		s.Now(a.Counts("pace_enrollment_waiting", 1), a.Counts("pace_enrollment_rejections_total", 1))
		s.Must(a.Do(api.ClearJoins.With(api.None{})))
		s.Now(a.Counts("pace_enrollment_requests_cleared_total", 1))

		a.Enroll(c)
		time.Sleep(time.Minute)
		s.Now(a.Counts("pace_enrollment_waiting", 0), a.Counts("pace_enrollment_approvals_manual_total", 1))
		s.Now(a.Counts("pace_discovery_peers", 1), c.Counts("pace_consensus_is_leader", 0))
		s.Now(a.Counts(`pace_sessions{kind="inbound"}`, 1), c.Counts(`pace_sessions{kind="outbound"}`, 1))
		s.Now(c.Counts("pace_follow_snapshots_total", 1), c.Counts("pace_follow_lag", 0))

		s.Equal(a.Increase("pace_consensus_commits_total", func() { s.Must(a.Write(9)) }), 1)
		s.Equal(a.Increase("pace_consensus_commit_seconds_count", func() { s.Must(a.Write(10)) }), 1)
		s.Soon(c.Counts("pace_fleet_revision", float64(a.View().Revision())))
	})
}

func TestOnlyTheLeaderExportsTheVerdict(t *testing.T) {
	const voterOffline = `pace_problem{id="voter-offline",level="warning"}`
	sim.Run(t, func(s *sim.Sim) {
		a, b, c := s.ThreeVoters()
		s.Now(a.Counts(voterOffline, 0))

		c.Stop()
		s.Soon(a.Counts(voterOffline, 1), b.Counts(voterOffline, 0))
		a.HandOver(b)
		s.Soon(a.Counts(voterOffline, 0), b.Counts(voterOffline, 1))
		c.Start()
		s.Within(time.Minute, b.Counts(voterOffline, 0))

		s.Start()
		s.Soon(b.Counts(`pace_problem{id="enrollment-requests-waiting",level="warning"}`, 1))
	})
}
