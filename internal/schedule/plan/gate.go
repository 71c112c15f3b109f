package plan

import (
	"cmp"
	"slices"

	"pace-node/internal/fleet"
	"pace-node/internal/schedule/tracker"
)

// This file is the gate that every attempt passes. It looks at the queued machines in order, and lets each one start
// unless a machine before it is in its way. Three things can be:
//
//   - The order of a change: canaries, learners, voters. Its flight records who is ahead.
//   - The pace of a change in one group. That cohort may run one more attempt than it has successes.
//   - The room that a push has, in one group and in all together. Each is a pool.

// maxGrantBytes keeps a grant's changes well within fleet.MaxCommand.
const maxGrantBytes = fleet.MaxCommand / 2

type gate struct {
	pools    map[poolKey]*pool
	flights  map[flightKey]*flight
	retrying map[poolKey]*machine

	busyVoter   *machine // a voter that applies, or is about to
	absentVoter *machine // a voter that does not answer
	grantBytes  int

	failedRepairs     map[poolKey]int // see countFailedRepairs
	voterRepairFailed bool
}

// pool counts the machines of one push. So a slow push for staging never delays one for production.
// Half of a group's pool may be busy, so that the others keep their service up. Batch limits the pool of allGroups.
type pool struct {
	online int // counted only in a group's pool
	busy   int // they apply, or are about to
	ahead  int // they download for a later wave; counted only for allGroups
}

type poolKey struct {
	group string
	push  int
}

const allGroups = "all" // No group has this name.

// flight is the machines that have one change on its way.
type flight struct {
	canaries  []*machine // they apply, or are about to
	rebooting []*machine // canaries that wait to reboot
	learner   *machine   // one that applies, or can start in a moment
	expected  *machine   // a learner that can start later, such as after a slow download
	chosen    *machine   // one that the operator has chosen as the first canary

	busy map[string]int // by group: how many apply, or are about to; counted only in the flight of the change's family
}

// flightKey gives the pushes of each limited key their own flights, so that its scripts delay no other machine.
type flightKey struct {
	change        fleet.Change
	limitedSigner string
}

func (g *gate) pool(group string, push int) *pool { return entry(g.pools, poolKey{group, push}) }

// flight returns the flight of a change, for the machines that apply it with push.
func (g *gate) flight(c fleet.Change, push *fleet.Push) *flight {
	return entry(g.flights, flightKey{c, push.LimitedSigner()})
}

// entry returns the value of a key, which it adds if necessary.
func entry[K comparable, V any](table map[K]*V, key K) *V {
	if table[key] == nil {
		table[key] = new(V)
	}
	return table[key]
}

// Batch returns the most learners that apply a push at once, in all groups together.
func Batch(v *fleet.View, push *fleet.Push) int {
	tenth := (v.Len() + 9) / 10 // rounded up
	return cmp.Or(min(push.Batch, v.Len()), tenth)
}

// admit plans the downloads and the grants.
func (p *Plan) admit() {
	p.flights = map[flightKey]*flight{}
	p.retrying = map[poolKey]*machine{}
	p.Spreading = map[fleet.Change]uint64{}

	var queue []*machine
	for _, m := range p.machines {
		p.noteObstacles(m)
		if m.status == queued {
			queue = append(queue, m)
		}
	}
	if p.view.Bool(fleet.SettingProvisionPaused) {
		return
	}

	slices.SortStableFunc(queue, p.compare)
	for _, m := range queue {
		p.consider(m)
	}
	for _, m := range p.machines {
		if m.status == deferred && !m.Deployment.LocalHold.On {
			p.Ask = append(p.Ask, m.ID)
		}
	}
}

// noteObstacles records how m is in the way of other machines, before any new attempt.
func (p *Plan) noteObstacles(m *machine) {
	deployment := &m.Deployment
	if m.Role == fleet.RoleVoter && !m.Answers {
		p.absentVoter = m
	}
	if m.status == applying && !m.attempt.Adopts {
		if !m.isLearner() { // The quorum is at stake until it has a result, even if it is held or missing.
			p.busyVoter = m
		}
		if deployment.State == fleet.AttemptRunning && !(m.isLearner() && m.skippedByHold()) {
			p.reserve(m)
		}
	}

	// A canary that waits to reboot stays the canary. Otherwise each occupied desktop would get a bad kernel.
	// A hold lets another machine take over, but only while m answers: somebody may have rebooted it into that kernel.
	if deployment.IsWaitingCanary() && !(deployment.Hold.On && m.Answers) {
		for _, part := range deployment.Carried {
			if flight := p.flight(part.Change, cmp.Or(m.push, m.newest)); part.IsCanary() {
				flight.rebooting = append(flight.rebooting, m)
			}
		}
	}

	if m.status == idle {
		return
	}
	if push := m.newest; push != nil && push.Canary != "" && push.AllowsCanary(&m.Member) && !deployment.Hold.On {
		c := fleet.PushChange(push.Number)
		flight := p.flight(c, push)
		if (m.carries(c) || m.status == applying) && (flight.chosen == nil || m.isLearner()) {
			flight.chosen = m
		}
	}
	if m.status == queued || deployment.State == fleet.AttemptRunning {
		for _, part := range m.attempt.Carried {
			p.Spreading[part.Family()] = cmp.Or(p.facts.Spreading[part.Family()], p.sinceFor(m, part))
		}
	}
}

// sinceFor returns the revision since which a change counts as spreading, if this leader has not seen it before.
func (p *Plan) sinceFor(m *machine, part fleet.Part) uint64 {
	since := cmp.Or(p.Spreading[part.Family()], p.view.Revision())
	if m.status == applying {
		return min(since, m.Deployment.Attempt)
	}
	return since
}

// skippedByHold reports whether an operator's hold lets other machines go ahead of m's open attempt.
// A canary is skipped only while it answers and apply still runs. In any other state, the change may have broken it.
func (m *machine) skippedByHold() bool {
	hangs := m.Answers && m.InApply
	return m.Deployment.Hold.On && (hangs || !m.isCanary())
}

// compare orders machines by which goes first. The first of each group becomes the canary.
func (p *Plan) compare(a, b *machine) int {
	prefer := func(good func(*machine) bool) int {
		switch {
		case good(a) == good(b):
			return 0
		case good(a):
			return -1
		}
		return 1
	}

	// A machine that has failed may still be damaged. If it goes first, a second bad push costs no second machine.
	triesFix := func(m *machine) bool { return len(m.Deployment.FailedWith) > 0 || p.isBlamed(m) }
	return cmp.Or(
		prefer((*machine).isLearner),
		prefer(func(m *machine) bool { return m.ID != p.facts.Leader }),
		prefer(func(m *machine) bool { return m.isCanary() && m.isLearner() }),
		prefer(func(m *machine) bool { return m.attempt.Retries == 0 }),
		prefer(triesFix),
		prefer(func(m *machine) bool { return m.Problem == "" && !p.needsHelper(m) }),
		prefer(func(m *machine) bool { return m.push.AllowsCanary(&m.Member) }),
		prefer(func(m *machine) bool { return !m.InUse }),
		prefer(func(m *machine) bool { return m.CanReboot }),
		cmp.Compare(b.Connected, a.Connected),
	)
}

// consider starts m's attempt, or its download, or leaves it waiting.
func (p *Plan) consider(m *machine) {
	ready := m.Has == m.push.Bundle && !p.needsHelper(m)
	expected := ready || m.Problem == "" // It will probably become ready without an operator's help.
	slow := m.Has != m.push.Bundle && max(m.Downloading, m.Queued) >= SlowDownload
	p.Busy = p.Busy || m.Downloading > 0

	// A machine that cannot start in a moment reserves nothing, so it delays nobody. Nor does one that runs no script.
	if !expected || slow || m.attempt.Adopts {
		if ready {
			p.grant(m)
		}
		p.download(m)
		p.noteLearner(m, func(f *flight) { f.expected = m }, expected)
		return
	}

	var passes bool
	if m.behind, passes = p.obstacle(m); passes {
		p.reserve(m) // Even if it is not ready. Otherwise the fastest download would choose the canary.
		p.download(m)
		if ready {
			p.grant(m)
		}
		return
	}

	// Voters wait only for a learner that starts soon. One behind a canary that waits to reboot may wait all night.
	// One behind a queued voter would wait for ever.
	soon := m.behind == nil || m.behind.status == applying || (m.behind.status == queued && m.behind.isLearner())
	p.noteLearner(m, func(f *flight) { f.learner = m }, soon)
	pool := p.pool(allGroups, m.push.Number)
	push := fleet.PushChange(m.push.Number)
	proven := !m.carries(push) || p.worksSomewhere(m.proofOf(push))
	if proven && (!m.isLearner() || pool.ahead < Batch(p.view, m.push)) {
		pool.ahead++
		p.download(m)
	}
}

// noteLearner calls note for each change of m, if m is a learner and counts.
func (p *Plan) noteLearner(m *machine, note func(*flight), counts bool) {
	if counts && m.isLearner() {
		for _, part := range m.attempt.Carried {
			note(p.flight(part.Change, m.push))
		}
	}
}

// obstacle reports whether m may start. If not, it returns the machine that m waits for, unless that is no single one.
func (p *Plan) obstacle(m *machine) (behind *machine, passes bool) {
	for _, part := range m.attempt.Carried {
		if behind = p.goesFirst(m, part); behind != nil {
			return behind, false
		}
	}
	if other := p.retrying[poolKey{m.group, m.push.Number}]; other != nil && m.attempt.Retries > 0 {
		return other, false
	}
	if !m.isLearner() {
		behind = cmp.Or(p.busyVoter, p.absentVoter)
		return behind, behind == nil && !p.facts.Settling
	}

	// Each success makes room for one more machine, so the waves double.
	for _, part := range m.attempt.Carried {
		if p.flight(part.Family(), m.push).busy[m.group] > p.successes[cohort{part.Family(), m.group}] {
			return nil, false
		}
	}
	pool := p.pool(m.group, m.push.Number)
	return nil, pool.busy < max(pool.online/2, 1) && p.pool(allGroups, m.push.Number).busy < Batch(p.view, m.push)
}

// goesFirst returns a machine whose result m must wait for, before it gets one of its changes. It may return nil.
func (p *Plan) goesFirst(m *machine, part fleet.Part) *machine {
	flight := p.flight(part.Change, m.push)
	isFirst := part.IsCanary() && !p.worksSomewhere(m.proofOf(part.Change))

	if !part.IsCanary() && len(flight.canaries) > 0 {
		return flight.canaries[0]
	}
	if part.IsCanary() {
		// A canary that is ready to reboot is queued again. If it might wait for m there, m must not wait for it.
		mayBeAwaited := p.isChosen(m) || m.Deployment.IsWaitingCanary()
		for i, other := range slices.Concat(flight.canaries, flight.rebooting) {
			mightWaitForM := mayBeAwaited && i >= len(flight.canaries) && other.status == queued
			if !mightWaitForM && (isFirst || other.attemptGroup() == m.group) {
				return other
			}
		}
	}

	switch {
	case isFirst && flight.chosen != nil && !m.push.AllowsCanary(&m.Member):
		return flight.chosen
	case m.isLearner() || p.isChosen(m): // Learners wait for a chosen voter, so it must not wait for them.
		return nil
	case isFirst:
		return cmp.Or(flight.learner, flight.expected)
	}
	return flight.learner
}

// isChosen reports whether an operator wants m to try its push first. A voter is chosen only if no learner is.
func (p *Plan) isChosen(m *machine) bool {
	chosen := p.flight(fleet.PushChange(m.push.Number), m.push).chosen
	return chosen != nil && chosen.isLearner() == m.isLearner() && m.push.AllowsCanary(&m.Member) &&
		!p.worksSomewhere(fleet.PushChange(m.attempt.PushToProve))
}

// attemptGroup returns the group that m's open, deferred or next attempt counts for.
func (m *machine) attemptGroup() string {
	if m.status == applying || m.Deployment.RebootDue {
		return m.Deployment.Group
	}
	return m.group
}

// reserve counts m's attempt as running.
func (p *Plan) reserve(m *machine) {
	group := m.attemptGroup()
	p.Busy = true
	p.pool(group, m.attempt.Push).busy++
	p.pool(allGroups, m.attempt.Push).busy++
	if m.attempt.Retries > 0 {
		p.retrying[poolKey{group, m.attempt.Push}] = m
	}
	if !m.isLearner() {
		p.busyVoter = m
	}

	p.noteLearner(m, func(f *flight) { f.learner = m }, true)
	for _, part := range m.attempt.Carried {
		family := p.flight(part.Family(), m.push)
		if family.busy == nil {
			family.busy = map[string]int{}
		}
		family.busy[group]++
		if flight := p.flight(part.Change, m.push); part.IsCanary() {
			flight.canaries = append(flight.canaries, m)
		}
	}
}

// grant adds m's attempt to the step. If the step is full, the next one grants it.
func (p *Plan) grant(m *machine) {
	const bytesPerAttempt, bytesPerPart = 100, 70
	size := bytesPerAttempt + len(m.ID)
	for _, part := range m.attempt.Carried {
		size += bytesPerPart + 2*(len(part.Name)+len(part.Value))
	}

	p.Busy = true
	if len(p.Grant) == 0 || (len(p.Grant) < fleet.MaxGrant && p.grantBytes+size <= maxGrantBytes) {
		p.grantBytes += size
		p.Grant = append(p.Grant, m.attempt)
	}
}

func (p *Plan) download(m *machine) {
	if m.Has != m.push.Bundle && m.Downloading == 0 {
		p.Download = append(p.Download, tracker.Request{ID: m.ID, Bundle: m.push.Bundle})
	}
}
