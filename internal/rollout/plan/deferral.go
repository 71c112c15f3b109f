package plan

import (
	"cmp"

	"pace-node/internal/fleet"
)

// A machine is deferred after the bundle's ready script has said "not now". That ends its attempt, so it holds no slot.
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

// askDeferred has the leader ask each deferred machine again.
func (p *planner) askDeferred() {
	for _, m := range p.deferred {
		p.step.Ask = append(p.step.Ask, m.ID)
	}
}

// explainNotReady names the first of the deferred machines that could be the canary.
func (p *planner) explainNotReady(candidates []*machine) {
	first := candidates[0]
	p.step.Progress = NotNow
	p.explain("no machine is ready to be the canary. %s: %s", first.ID, deferralReason(&first.Member, p.facts))
	p.step.Remedy = "pacectl apply --now " + p.view.NameOf(first.ID)
}
