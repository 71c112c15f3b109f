package plan

import (
	"testing"

	"pace-node/internal/fleet"
)

func TestFourHundredDeferredMachinesNeedNoCommit(t *testing.T) {
	const machines = 400
	m := newModel(t, map[string]int{"lab": machines - 1})
	for id := range m.facts.Contacts {
		m.commit(fleet.Grant([]fleet.Attempt{{ID: id, Serial: pushed.Serial}}, m.state.View().Rollout().LastAttempt))
		report := fleet.Report{ID: id, Attempt: m.state.View().Rollout().LastAttempt, State: fleet.AttemptDeferred}
		m.commit(fleet.Reported([]fleet.Report{report}, 1))
	}

	step := Next(m.state.View(), m.facts)
	if len(step.Grant) > 0 || step.Finish || len(step.Ask) != machines {
		t.Fatalf("it grants %v, finishes: %t, and asks %d machines", step.Grant, step.Finish, len(step.Ask))
	}

	for id, contact := range m.facts.Contacts {
		contact.DeferralEnded = true
		m.facts.Contacts[id] = contact
	}
	if granted := Next(m.state.View(), m.facts).Grant; len(granted) != 1 {
		t.Errorf("once all are ready, it grants %v", granted)
	}
}
