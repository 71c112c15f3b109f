package plan

import (
	"slices"
	"time"

	"pace-node/internal/fleet"
)

// Maintenance attempts do not spread the newest bundle; see fleet.Maintenance. They have canaries and widen like a
// push. They use the slots that the push leaves free, and the push does not wait for their results.

// maintenance holds the machines that are due for a maintenance attempt.
type maintenance struct {
	learners, voters []*machine     // in the order of compare
	blocker          *fleet.Failure // a failure that keeps other machines out of those lists
}

// addMaintenance queues m, unless a failure keeps it waiting.
func (p *planner) addMaintenance(m *machine) {
	switch blocker := maintenanceBlocker(p.rollout, &m.Member); {
	case blocker != nil:
		p.maintenance.blocker = blocker
	case m.isLearner():
		p.maintenance.learners = append(p.maintenance.learners, m)
	default:
		p.maintenance.voters = append(p.maintenance.voters, m)
	}
}

// maintenanceBlocker returns the failure that keeps m from a maintenance attempt, or nil.
// A machine that has failed may always retry, because that spreads nothing.
func maintenanceBlocker(r *fleet.Rollout, m *fleet.Member) *fleet.Failure {
	failures := r.Maintenance.Failures
	if slices.ContainsFunc(failures, func(f fleet.Failure) bool { return f.ID == m.ID }) {
		return nil
	}

	tooMany := reachesLimit(failures, r.Newest.MaxFailures)
	for i, failure := range failures {
		if tooMany || (failure.Effect != fleet.Counts && failure.Concerns(m)) {
			return &failures[i]
		}
	}
	return nil
}

// maintain starts maintenance attempts on learners or, after them, on a voter.
func (p *planner) maintain() {
	learners, voters := p.maintenance.learners, p.maintenance.voters
	p.startLearners(learners, p.slots)

	busyLearner := func(m *machine) bool { return m.maintains && m.isLearner() }
	learnersRemain := slices.ContainsFunc(p.running, busyLearner) || slices.ContainsFunc(learners, (*machine).imminent)
	if learnersRemain || len(voters) == 0 || len(p.step.Grant) > 0 { // A grant may be for another voter.
		return
	}

	// startVoter also sets the progress and its reason, but those of the push come first.
	push := p.step
	p.startVoter(voters)
	p.step.Progress = push.Progress
	if push.Why != "" {
		p.step.Why, p.step.Remedy = push.Why, push.Remedy
	}
}

// explainMaintenance names a machine whose failure keeps others from their maintenance attempts.
func (p *planner) explainMaintenance() {
	blocker := p.maintenance.blocker
	if blocker == nil || p.step.Why != "" {
		return
	}

	p.step.Blocked = true
	p.explain("%s %s, so other machines wait to apply their configuration. "+
		"Correct the last change, such as a secret or label, or use pacectl rollout resume",
		blocker.ID, p.describeFailure(blocker.ID))
	p.suggestRemedy(blocker.ID)
}

// Soak returns how long m must stay healthy in its open attempt. Only canaries and voters soak.
// A learner that applies again does not soak if no other machine of its group waits for the result.
func Soak(v *fleet.View, m *fleet.Member) time.Duration {
	deployment := &m.Deployment
	othersWait := deployment.Canary && (!deployment.Repeat || hasRequest(v, deployment.Group))
	if othersWait || m.Role != fleet.RoleLearner {
		return v.Rollout().ReleaseFor(m).Soak
	}
	return 0
}

// hasRequest reports whether any machine of a group was asked to apply again, and has not done so yet.
func hasRequest(v *fleet.View, group string) bool {
	for m := range v.Members() {
		if (m.Deployment.Again || m.Deployment.State.Postponed()) && m.Group() == group {
			return true
		}
	}
	return false
}
