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

	m.editContacts(func(c *Contact) { c.DeferralEnded = true })
	if granted := Next(m.state.View(), m.facts).Grant; len(granted) != 1 {
		t.Errorf("once all are ready, it grants %v", granted)
	}
}

// report ends the latest attempt of a machine. A deferred one waits to reboot.
func (m *model) report(id string, state fleet.AttemptState) {
	member, _ := m.state.View().Member(id)
	m.commit(fleet.Reported([]fleet.Report{{
		ID: id, Attempt: member.Deployment.Attempt, State: state, Serial: member.Deployment.Serial,
		RebootDue: state == fleet.AttemptDeferred,
	}}, 1))
}

// deferReboots lets every machine that gets an attempt apply its bundle, and then wait to reboot.
func (m *model) deferReboots() {
	for {
		attempts := Next(m.state.View(), m.facts).Grant
		if len(attempts) == 0 {
			return
		}
		m.commit(fleet.Grant(attempts, m.state.View().Rollout().LastAttempt))
		for _, attempt := range attempts {
			m.report(attempt.ID, fleet.AttemptDeferred)
		}
	}
}

func (m *model) editContacts(edit func(*Contact)) {
	for id, contact := range m.facts.Contacts {
		edit(&contact)
		m.facts.Contacts[id] = contact
	}
}

func TestFailuresAlsoStopDeferredReboots(t *testing.T) {
	m := newModel(t, map[string]int{"leader": 39}) // one group
	m.wave(fleet.AttemptApplied)
	m.deferReboots()

	m.editContacts(func(c *Contact) { c.DeferralEnded = true })
	m.want(len(m.play(always)), 4)

	m.commit(fleet.ResumeRollout())
	m.want(len(m.play(func(int) bool { return false })), 35)
}

func TestMachineThatLeavesTheStageBeforeItsRebootIsBlocked(t *testing.T) {
	m := newModel(t, map[string]int{"web": 1, "db": 1})
	m.finish()

	m.pushOnly(2, "role=web")
	m.deferReboots()
	m.pushOnly(3, "role=db")

	v := m.state.View()
	for member := range v.Members() {
		if member.Labels["role"] == "web" {
			state, _ := StateOf(v.Rollout(), &member, m.facts)
			m.want(state, Blocked)
			m.want(BundleFor(v, &member), fleet.Bundle{})
		}
	}
}

// "pacectl push" watches a rollout for as long as it seems to move.
func TestRolloutRestsWhenOneGroupIsStoppedAndAnotherWaitsToReboot(t *testing.T) {
	m := newModel(t, map[string]int{"web": 2, "db": 2, "lab": 2})
	m.wave(fleet.AttemptApplied)
	for _, result := range []fleet.AttemptState{fleet.AttemptNeedsReboot, fleet.AttemptDeferred} {
		canary := Next(m.state.View(), m.facts).Grant[:1]
		m.commit(fleet.Grant(canary, m.state.View().Rollout().LastAttempt))
		m.report(canary[0].ID, result)
	}

	m.waves()
	m.want(Next(m.state.View(), m.facts).Progress, Waiting)
}
