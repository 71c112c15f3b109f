package backend

import (
	"context"

	"pace-node/internal/api"
	"pace-node/internal/api/metrics"
	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

// measure sets the metrics that are read at each scrape.
func (b *Backend) measure(s *metrics.Snapshot) {
	b.Health.Check() // Run the health checks that need no disk, so that the scrape shows the current warnings.
	b.Finder.Measure(s)
	if term := b.Leader.Current(); term != nil {
		term.Joins.Measure(s)
	}
	b.Provisioner.Measure(s)

	status := b.Manager.Status()
	s.Set(metrics.FormationMode.With(status.Mode.String()), 1)
	s.Set(metrics.FleetRevision, float64(status.Fleet.Revision()))
	for _, role := range fleet.Roles {
		s.Set(metrics.FleetMembers.With(string(role)), float64(status.Fleet.CountRole(role)))
	}
	for kind, count := range b.Manager.Hub.Count() {
		s.Set(metrics.Sessions.With(kind), float64(count))
	}
	if status.Leads() {
		s.Set(metrics.ConsensusIsLeader, 1)
		b.measureOverview(s)
	}

	// The replica has Raft on a voter, and Learner on a learner.
	if raft := status.Replica.Raft; raft != nil {
		s.Set(metrics.ConsensusTerm, float64(raft.Term()))
		s.SetTotal(metrics.ConsensusCommits, float64(raft.Commits()))
		return
	}

	stats := status.Replica.Learner.Stats()
	s.Set(metrics.FollowLag, float64(stats.Lag))
	s.SetTotal(metrics.FollowSwitches, float64(stats.Switches))
	s.SetTotal(metrics.FollowSnapshots, float64(stats.Snapshots))
}

// measureOverview exports the document of "pacectl status", so that alerts and that command always agree.
// Only the leader does so, so that a sum counts each machine once.
func (b *Backend) measureOverview(s *metrics.Snapshot) {
	overview, _ := b.GetOverview(context.Background(), api.Sender{Local: true}, api.None{}) // It never fails.
	for _, problem := range overview.Verdict.Problems {
		s.Set(metrics.Problem(problem), 1)
	}

	summary := &overview.Summary
	s.Set(metrics.Machines.With(api.Offline.String()), float64(summary.Offline.Count))
	s.Set(metrics.Machines.With(planner.Outdated.String()), float64(summary.Gauges.Outdated))
	s.Set(metrics.Machines.With(planner.Deferred.String()), float64(summary.Gauges.Deferred))
	s.Set(metrics.Machines.With(planner.Failed.String()), float64(summary.Gauges.Failed))
	s.Set(metrics.ProvisionCertificates.With(metrics.ExpiredOffline), float64(summary.ExpiredOffline.Count))
	if inventory := overview.Inventory; inventory != nil {
		s.Set(metrics.InventoryRows, float64(inventory.Rows))
		s.Set(metrics.InventoryRowsWithoutMachine, float64(inventory.WithoutMachine))
	}
	if overview.Rollout == nil {
		return
	}

	s.Set(metrics.RolloutProgress.With(overview.Rollout.Progress.String()), 1)
	s.Set(metrics.RolloutUnselected, float64(overview.Rollout.Unselected))
	for state, count := range summary.Configuration {
		s.Set(metrics.RolloutMachines.With(state.String()), float64(count))
	}
}
