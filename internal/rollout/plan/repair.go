package plan

import (
	"slices"
	"time"

	"pace-node/internal/fleet"
)

// If a bundle was pushed with --repair, a machine whose check script keeps failing applies it again; see fleet.Repairs.
// Repairs come last: they start only in groups where nothing else applies, and one at a time in each group.

const (
	// repairAfter is how long a machine must be unhealthy. check runs every five minutes, so it has failed twice.
	repairAfter = 6 * time.Minute
	// repairRetry is the wait after a machine's repair has failed.
	repairRetry = time.Hour
	// failuresToSuspend is how many machines of a group must fail their repairs to suspend the group's for a day.
	// The cause is then probably elsewhere, such as a database that is down.
	failuresToSuspend = 3

	day = 24 * time.Hour
)

// within reports whether two Unix times are less than d apart. Their order does not matter, because clocks jump back.
func within(d time.Duration, a, b int64) bool {
	return a != 0 && b != 0 && max(a-b, b-a) < int64(d.Seconds())
}

// RecentRepairs counts the repairs of m that have ended in the 24 hours before now.
func RecentRepairs(m *fleet.Member, now int64) int {
	return len(filter(m.Deployment.Repairs.Ended[:], func(at int64) bool { return within(day, at, now) }))
}

// SuspendedGroups returns the groups whose repairs are suspended, each with the Unix time at which that ends.
func SuspendedGroups(v *fleet.View, now int64) map[string]int64 {
	failures := map[string][]int64{}
	for m := range v.Members() {
		if at := m.Deployment.Repairs.Failed; at != 0 {
			failures[m.Deployment.Group] = append(failures[m.Deployment.Group], at)
		}
	}

	until := map[string]int64{}
	for group, times := range failures {
		last := slices.Max(times)
		together := filter(times, func(at int64) bool { return within(day, at, last) })
		if len(together) >= failuresToSuspend && within(day, last, now) {
			until[group] = last + int64(day.Seconds())
		}
	}
	return until
}

// needsRepair reports whether m's next attempt is a repair.
// If m's health counts against an unfinished push, it is not. Otherwise restarting a canary would hide a bad change.
func (p *planner) needsRepair(m *machine) bool {
	release := &p.rollout.LastGood
	if m.wants == p.rollout.Newest.Bundle {
		release = &p.rollout.Newest
	}
	hasBundle := m.Deployment.Serial == m.wants.Serial
	return release.Repair && hasBundle && m.Repairable() && !p.rollout.HasFailure(m.ID)
}

// repairIsDue reports whether m has waited long enough, and is within its daily limit.
func (p *planner) repairIsDue(m *machine) bool {
	maybeTransient := m.Deployment.State == fleet.AttemptApplied && m.UnhealthyFor < repairAfter
	justFailed := within(repairRetry, m.Deployment.Repairs.Failed, p.facts.Now)
	return !maybeTransient && !justFailed && RecentRepairs(&m.Member, p.facts.Now) < fleet.RepairsPerDay
}

// repair starts the repairs that are due. Call it after all other attempts are planned.
func (p *planner) repair() {
	due := filter(p.unhealthy, p.repairIsDue)
	if len(due) == 0 || len(p.step.Grant) > 0 {
		return
	}
	slices.SortStableFunc(due, p.compare)

	suspended := SuspendedGroups(p.view, p.facts.Now)
	repairing := p.repairingGroups()
	for _, m := range due {
		groupIsBusy := repairing[m.group] || p.group(m.group).busy > 0
		hasSlot := len(p.running) < p.slots && len(p.step.Grant) < fleet.MaxGrant

		switch {
		case suspended[m.group] != 0:
		case isDeferred(&m.Member, m.wants, m.Contact):
			p.step.Ask = append(p.step.Ask, m.ID)
		case groupIsBusy || !hasSlot || (!m.isLearner() && !p.canSpareVoter(m)):
		case !m.ready():
			p.download(m)
		default:
			p.grantRepair(m)
		}
	}
}

// repairingGroups returns the groups in which a repair runs, even one of an earlier bundle or on a held machine.
func (p *planner) repairingGroups() map[string]bool {
	groups := map[string]bool{}
	for m := range p.view.Members() {
		if m.Deployment.Repairs.Latest && m.Deployment.State == fleet.AttemptRunning {
			groups[m.Deployment.Group] = true
		}
	}
	return groups
}

// canSpareVoter reports whether all voters other than m are idle, answer, and were not damaged by a failed attempt.
func (p *planner) canSpareVoter(m *machine) bool {
	damaged := func(other fleet.Member) bool { return other.ID != m.ID && other.Deployment.State.Failed() }
	return p.busyVoter == nil && p.absentVoter == nil && !slices.ContainsFunc(p.view.Voters(), damaged)
}

func (p *planner) grantRepair(m *machine) {
	p.step.Grant = append(p.step.Grant, fleet.Attempt{ID: m.ID, Serial: m.wants.Serial, Repair: true})
	p.running = append(p.running, m)
	p.reserve(m)
	if !m.isLearner() {
		p.busyVoter = m
	}
}
