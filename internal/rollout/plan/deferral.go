package plan

import (
	"cmp"
	"slices"

	"pace-node/internal/fleet"
)

// A machine is deferred after the bundle's ready script has said "not now", or while its reboot would disturb somebody.
// That ends its attempt, so it holds no slot.
// The leader asks it again without a commit. Once it is ready, it is due for an attempt like any other machine.

// isDeferred reports whether m still says "not now" to b.
// A request to apply again ends a deferral, because ready must see the new labels and secrets.
func isDeferred(m *fleet.Member, b fleet.Bundle, contact Contact) bool {
	deployment := &m.Deployment
	saidNotNow := deployment.State == fleet.AttemptDeferred && deployment.Tried == b
	return saidNotNow && !deployment.Again && !contact.DeferralEnded
}

// deferralReason returns the latest reason that a deferred machine has given. Only the first one is committed.
func deferralReason(m *fleet.Member, facts Facts) string {
	return cmp.Or(facts.Contacts[m.ID].Deferral, m.Deployment.Error)
}

// HiddenDeferral returns why m is deferred, if the state Unhealthy hides that. Otherwise it returns "". r may be nil.
func HiddenDeferral(state State, r *fleet.Rollout, m *fleet.Member, facts Facts) string {
	if state != Unhealthy || m.Deployment.Held {
		return ""
	}
	if hidden, reason := stateBeforeAttempt(m, releaseFor(r, m).Bundle, facts); hidden == Deferred {
		return reason
	}
	return ""
}

// askDeferred has the leader ask each deferred machine again.
func (p *planner) askDeferred() {
	for _, m := range p.deferred {
		p.step.Ask = append(p.step.Ask, m.ID)
	}
}

// explainNotReady names the first of the deferred machines that could be the canary.
func (p *planner) explainNotReady(candidates []*machine) {
	first := candidates[0]
	if first.Deployment.RebootDue {
		p.explainWaitingCanary(&first.Member)
		return
	}

	p.step.Progress = NotNow
	p.explain("no machine is ready to be the canary. %s: %s", first.ID, deferralReason(&first.Member, p.facts))
	p.step.Remedy = "pacectl apply --now " + p.view.NameOf(first.ID)
}

// RebootsLater reports whether m, which has this state, will reboot by itself. It then needs no attention.
func RebootsLater(state State, m *fleet.Member) bool {
	return state == NeedsReboot && m.Deployment.RebootDue
}

// noteWaitingCanary keeps m the canary if it waits to reboot. Otherwise each occupied desktop would get a bad kernel.
// A hold lets another machine take over, but only while m answers: somebody may have rebooted it into that kernel.
func (p *planner) noteWaitingCanary(m *fleet.Member) {
	deployment := &m.Deployment
	waits := deployment.Canary && deployment.RebootDue && deployment.State.Postponed()
	skipped := deployment.Held && p.facts.Contacts[m.ID].Answers
	if waits && !skipped {
		p.cohortOf(m, deployment.Group, deployment.Tried.Serial, deployment.Repeat).waitingCanary = new(*m)
	}
}

// isBehindCanary reports whether another machine is the canary for m, and waits to reboot.
func (m *machine) isBehindCanary() bool {
	canary := m.cohort.waitingCanary
	return !m.cohort.proven && canary != nil && canary.ID != m.ID
}

// explainBehindCanary names a canary that waits to reboot, once nothing else moves. A failure is named instead.
func (p *planner) explainBehindCanary() {
	due := slices.Concat(p.learners, p.voters, p.maintenance.learners, p.maintenance.voters)
	moves := len(p.running) > 0 || slices.ContainsFunc(due, (*machine).expected) || p.facts.Settling

	switch {
	case len(p.behindCanary) == 0 || moves:
	case !p.step.Blocked:
		p.explainWaitingCanary(p.behindCanary[0].cohort.waitingCanary)
	case p.step.Progress == Voters: // Only that canary keeps the rollout open, perhaps all night.
		p.step.Progress = Waiting
	}
}

func (p *planner) explainWaitingCanary(canary *fleet.Member) {
	if !p.facts.Contacts[canary.ID].Answers {
		p.step.Progress = Waiting
		p.explain("the canary %s has yet to finish its reboot, and does not answer", canary.ID)
		return
	}

	p.step.Progress = NotNow
	p.explain("the canary %s waits to reboot: %s", canary.ID, deferralReason(canary, p.facts))
	p.step.Remedy = "pacectl rollout hold " + p.view.NameOf(canary.ID)
}
