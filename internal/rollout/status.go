package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/api/metrics"
	"pace-node/internal/fleet"
	"pace-node/internal/rollout/plan"
	"pace-node/internal/signed"
)

// Facts returns the planner's input that is not in v. Only the leader knows which machines answer.
func (s *Service) Facts(v *fleet.View) plan.Facts {
	if l := s.leader.Load(); l != nil && v.Rollout() != nil {
		facts, _ := l.facts(v)
		return facts
	}
	return plan.Facts{
		Helper: s.node.UsesHelper(), Settling: true, StaleEpoch: s.node.StaleEpoch(), Clones: s.node.Clones(),
		Now: time.Now().Unix(),
	}
}

// Describe returns the status of the rollout, or nil if nothing was pushed.
// It asks the planner, so the status cannot differ from what the leader does.
func Describe(v *fleet.View, facts plan.Facts) *api.Rollout {
	r := v.Rollout()
	if r == nil {
		return nil
	}

	step := plan.Next(v, facts)
	out := &api.Rollout{
		Bundle: signed.Version(r.Newest.Serial), Serial: r.Newest.Serial, Started: r.Started,
		SoakMS: r.Newest.Soak.Milliseconds(), MaxFailures: r.Newest.MaxFailures, Batch: plan.Batch(v),
		History: describeHistory(v, facts), Settling: facts.Settling, Stage: describeStage(v),
		Progress: step.Progress, Why: step.Why, Remedy: step.Remedy,
		Paused: step.Progress == plan.Paused || step.Progress == plan.Stopped, Done: r.Done(),
		Repair: r.Newest.Repair, Suspended: describeSuspended(v, facts),
	}

	for _, wait := range facts.Sites {
		out.Sites = append(out.Sites,
			api.RolloutSite{Name: wait.Site, Machines: wait.Machines, Left: wait.Left, Isolated: wait.Isolated})
	}

	var listed []fleet.Member
	for m := range v.Members() {
		switch deployment := &m.Deployment; {
		case !r.Touched(&m):
			out.Untouched++
		case deployment.Tried != r.Newest.Bundle: // It has the files of a rollback from an earlier push.
		case deployment.Canary || m.Role != fleet.RoleLearner || deployment.State.Open():
			listed = append(listed, m)
		}
	}

	slices.SortStableFunc(listed, func(a, b fleet.Member) int {
		return cmp.Compare(a.Deployment.Attempt, b.Deployment.Attempt)
	})
	for _, m := range listed {
		attempt := m.Deployment
		out.Attempts = append(out.Attempts,
			api.RolloutAttempt{ID: m.ID, Group: attempt.Group, Canary: attempt.Canary, Rebooted: attempt.Rebooted})
		if attempt.Canary && !attempt.Repeat {
			out.Canary = cmp.Or(out.Canary, m.Name, m.ID)
		}
	}
	return out
}

// DescribeMachine fills in the fields of out that are about m's bundle.
func DescribeMachine(v *fleet.View, m *fleet.Member, facts plan.Facts, out *api.MemberStatus) {
	out.Configuration, out.ConfigurationError = plan.StateOf(v.Rollout(), m, facts)
	attemptFailed := out.Configuration == plan.Failed && m.Deployment.State.Failed()
	out.BundleFailed = attemptFailed || out.Configuration == plan.Unhealthy
	out.OutsideStage = v.Rollout() != nil && !v.Rollout().Includes(m)
	out.RebootDeferred = plan.RebootsLater(out.Configuration, m)
	out.Deferral = plan.HiddenDeferral(out.Configuration, v.Rollout(), m, facts)
	out.Awaits = plan.Awaits(v.Rollout(), m, facts)
	out.Repair = describeRepair(m, facts)
	if out.Configuration == plan.Applying {
		out.Activity = plan.Activity(m, facts)
	}
	if serial := m.Deployment.Serial; serial != 0 {
		out.Bundle = signed.Version(serial)
	}
}

// Measure sets the gauges for one scrape. Only the leader has them, so that a sum counts each machine once.
func (s *Service) Measure(out *metrics.Snapshot) {
	v := s.node.View()
	if s.leader.Load() == nil || v.Rollout() == nil {
		return
	}
	facts := s.Facts(v)
	out.Set(metrics.RolloutProgress.With(plan.Next(v, facts).Progress.String()), 1)
	measureRepairs(v, facts, out)

	outside := cmp.Or(describeStage(v), &api.Stage{}).Outside
	out.Set(metrics.RolloutOutsideStage, float64(outside))

	machines := map[plan.State]float64{}
	for m := range v.Members() {
		state, _ := plan.StateOf(v.Rollout(), &m, facts)
		machines[state]++
	}
	delete(machines, plan.Unconfigured)
	for state, count := range machines {
		out.Set(metrics.RolloutMachines.With(state.String()), count)
	}
}

// showHealth raises or clears the leader's health checks.
func (s *Service) showHealth(v *fleet.View, facts plan.Facts, step plan.Step) {
	if step.Blocked || step.Progress == plan.Waiting {
		detail := "The rollout cannot continue: " + step.Why
		s.cfg.Board.RaiseWith(conditions.RolloutStopped, detail, step.Remedy)
	} else {
		s.cfg.Board.Clear(conditions.RolloutStopped)
	}

	count := 0
	example := ""
	for m := range v.Members() {
		if state, _ := plan.StateOf(v.Rollout(), &m, facts); state.NeedsAttention() && !plan.RebootsLater(state, &m) {
			count++
			example = fmt.Sprintf("%s (%s)", v.NameOf(m.ID), state)
		}
	}
	detail := "The configuration needs attention on " + api.Plural(count, "machine", "machines")
	s.cfg.Board.Set(count > 0, conditions.ConfigurationFailing, detail+", such as "+example)
	s.showLabelMismatches(v)
}

func (s *Service) clearHealth() {
	s.cfg.Board.Clear(conditions.RolloutStopped)
	s.cfg.Board.Clear(conditions.ConfigurationFailing)
	s.cfg.Board.Clear(conditions.LabelsDiffer)
}
