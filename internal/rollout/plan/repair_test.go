package plan

import (
	"testing"
	"time"

	"pace-node/internal/fleet"
)

// newRepairModel returns a fleet with a second push, which has not started.
func newRepairModel(t *testing.T, learners int, repair bool) *model {
	m := newModel(t, map[string]int{"web": learners})
	m.facts.Now = 1e9
	m.pushAgain(repair)
	return m
}

func (m *model) pushAgain(repair bool) {
	release := m.state.View().Rollout().Newest
	release.Serial++
	release.Repair = repair
	m.commit(fleet.Push(release, "", "", m.facts.Now))
	for id := range m.facts.Contacts {
		m.facts.Contacts[id] = Contact{Answers: true, Has: release.Bundle}
	}
}

// repairsDuring lets check fail on all learners that have a bundle, again and again. Each attempt ends with result.
// It returns the minutes at which repairs started.
func (m *model) repairsDuring(d time.Duration, result fleet.AttemptState) (minutes []int) {
	const tick = 10 * time.Minute
	for passed := time.Duration(0); passed < d; passed += tick {
		for member := range m.state.View().Members() {
			if member.Role == fleet.RoleLearner && member.Deployment.Serial != 0 {
				m.commit(fleet.Reported([]fleet.Report{{ID: member.ID, Unhealthy: "drift"}}, m.facts.Now))
				m.facts.Contacts[member.ID] = Contact{Answers: true, Has: member.Deployment.Tried, UnhealthyFor: tick}
			}
		}

		attempts := Next(m.state.View(), m.facts).Grant
		m.commit(fleet.Grant(attempts, m.state.View().Rollout().LastAttempt))
		for _, attempt := range attempts {
			m.want(attempt.Repair, true)
			minutes = append(minutes, int(passed.Minutes()))
			number := m.state.View().Rollout().LastAttempt
			report := fleet.Report{ID: attempt.ID, Attempt: number, State: result, Serial: attempt.Serial}
			m.commit(fleet.Reported([]fleet.Report{report}, m.facts.Now))
		}
		m.facts.Now += int64(tick.Seconds())
	}
	return minutes
}

func TestRepairsStayWithinTheirLimits(t *testing.T) {
	const nextDay = 24 * 60
	for name, c := range map[string]struct {
		learners int
		repair   bool
		result   fleet.AttemptState
		want     []int
	}{
		"off":                  {1, false, fleet.AttemptApplied, nil},
		"drift that returns":   {1, true, fleet.AttemptApplied, []int{0, 10, 20, nextDay, nextDay + 10, nextDay + 20}},
		"one machine fails":    {1, true, fleet.AttemptFailed, []int{0, 60, 120, nextDay}},
		"the group fails":      {40, true, fleet.AttemptFailed, []int{0, 10, 20, nextDay + 20}},
		"the group never ends": {40, true, fleet.AttemptMissing, []int{0, 10, 20, nextDay + 20}},
	} {
		t.Run(name, func(t *testing.T) {
			m := newRepairModel(t, c.learners, c.repair)
			m.waves()
			m.commit(fleet.FinishRollout(m.state.View().Rollout().Newest.Bundle))
			m.want(m.repairsDuring(day+30*time.Minute, c.result), c.want)

			r := m.state.View().Rollout()
			m.want(len(r.Failures)+len(r.Maintenance.Failures), 0)
		})
	}
}

func TestRepairDoesNotHideAnUnhealthyCanary(t *testing.T) {
	m := newRepairModel(t, 5, true)
	m.wave(fleet.AttemptApplied)
	m.want(len(m.repairsDuring(time.Hour, fleet.AttemptApplied)), 0)
	m.want(Next(m.state.View(), m.facts).Progress, Stopped)
}

func TestRepairHasNotFailedIfItsMissingMachineReturnsWithoutAResult(t *testing.T) {
	for name, c := range map[string]struct {
		answer  fleet.Report
		retried bool
	}{
		"the order never arrived":  {fleet.Report{State: fleet.AttemptNotStarted}, true},
		"ready said not now":       {fleet.Report{State: fleet.AttemptDeferred}, true},
		"the reboot is deferred":   {fleet.Report{State: fleet.AttemptDeferred, RebootDue: true}, true},
		"it needs a manual reboot": {fleet.Report{State: fleet.AttemptNeedsReboot}, false},
	} {
		t.Run(name, func(t *testing.T) {
			m := newRepairModel(t, failuresToSuspend, true)
			m.waves()
			m.commit(fleet.FinishRollout(m.state.View().Rollout().Newest.Bundle))
			m.repairsDuring(30*time.Minute, fleet.AttemptMissing)
			m.want(len(SuspendedGroups(m.state.View(), m.facts.Now)), 1)

			for member := range m.state.View().Members() {
				report := c.answer
				report.ID = member.ID
				report.Attempt = member.Deployment.Attempt
				m.commit(fleet.Reported([]fleet.Report{report}, m.facts.Now))
				m.facts.Contacts[member.ID] = Contact{Answers: true, Has: member.Deployment.Tried, DeferralEnded: true}
			}
			m.want(len(SuspendedGroups(m.state.View(), m.facts.Now)), 0)
			m.want(len(Next(m.state.View(), m.facts).Grant) == 1, c.retried)
		})
	}
}
