package planner

import (
	"cmp"
	"fmt"

	"pace-node/internal/fleet"
)

// This file has the rule for a change that comes before an earlier one is done: a busy machine keeps its place.
//
// Say alder is the canary of #2 when #3 comes. #3 probably has the faults of #2, so birch goes on waiting for alder.
// Nobody waits if alder is held, or if #3 is not for alder. alder counts only against the --batch of #2.
// Otherwise one script that hangs would fill the batch of every later push.
//
// If #3 is a rollback to other files, alder has no place in it. The service may be down already, so birch goes on.

// missedPushesWarning is how many pushes in a row an online machine misses before the status warns.
const missedPushesWarning = 3

// earlierCanary is a machine that lacks a change, and is still the canary of an earlier change of the same kind.
type earlierCanary struct {
	*machine
	tries fleet.Change
	push  *fleet.Push // of that attempt; nil if the voters no longer keep it
}

// keepPlace records m, which is not queued, under the changes that have come for it since its attempt began.
func (p *Plan) keepPlace(m *machine) {
	deployment := &m.Deployment
	if m.newest == nil || deployment.Hold.On {
		return
	}

	isRunning := m.runsScripts() && deployment.State == fleet.AttemptRunning
	takesPlace := isRunning && !m.runsRejectedFiles()
	if push := m.newest.Number; takesPlace && push != m.poolPush() { // reserve has counted m for allPushes.
		p.pool(deployment.Group, push).busy++
		p.tier(m.Member, push).busy++
	}

	// A canary that has gone silent keeps its place too. Otherwise each push of a bad firewall would lock out one more
	// machine. A resume dismisses the canary's failure, and so ends this wait.
	isLate := m.runsScripts() && p.isBlamed(m)
	mayHaveRebooted := deployment.IsWaitingCanary() && !m.Answers
	if isRunning || isLate || mayHaveRebooted {
		p.noteEarlierCanary(m)
	}
}

func (p *Plan) noteEarlierCanary(m *machine) {
	deployment := &m.Deployment
	for _, newer := range m.lacks() {
		for _, part := range deployment.Carried {
			if part.IsCanary() && part.Kind == newer.Kind && !deployment.Carries(newer) {
				earlier := earlierCanary{machine: m, tries: part.Change, push: p.rollout.Push(deployment.AttemptPush)}
				p.earlierCanaries[newer] = append(p.earlierCanaries[newer], earlier)
			}
		}
	}
}

// earlierCanaryFor returns the machine whose place m would take as the canary of c, or nil.
// worksNowhere says that no group has succeeded with c yet.
func (p *Plan) earlierCanaryFor(m *machine, c fleet.Change, worksNowhere bool) *machine {
	for _, other := range p.earlierCanaries[c] {
		hasSamePlace := worksNowhere || other.Deployment.Group == m.group
		counts := p.rollout.Heeds(m.Member, other.push.LimitedSigner()) && !p.skips(m, c, other.ID)
		if hasSamePlace && counts && p.protects(other, m) {
			return other.machine
		}
	}
	return nil
}

// protects reports whether m is safer if it waits for the result of the canary c.
// That is not so if m has already run the earlier change, or rolls back to other files.
func (p *Plan) protects(c earlierCanary, m *machine) bool {
	deployment := &m.Deployment
	if deployment.Carries(c.tries) && !deployment.State.Postponed() {
		return false
	}
	if c.tries.Kind != fleet.OfPush {
		return !p.view.Has(m.Member, c.tries)
	}

	return !rollsBack(m.push, c.push) && deployment.Push < int(c.tries.Number)
}

// findBusy adds the reason for a machine that must finish another attempt first.
// It suggests a rollback where that would end the attempt, which is only after apply.
func (p *Plan) findBusy(found finding, m *machine) finding {
	name := p.name(m.ID)
	triesReplacedPush := m.push != nil && m.push != m.newest && m.carries(fleet.PushChange(m.push.Number))
	canRevert := triesReplacedPush && m.Deployment.Push != 0 && !m.InApply
	if !canRevert || isRollback(m.push) || isRollback(m.newest) {
		return found.because(forDelay, "pacectl output", name,
			"%s is still busy with an earlier change%s", m.activityNote())
	}

	found.weight = forDelay
	found.explain = func() explanation {
		const why = "%s is still busy with #%d. If that push is bad, roll back, and then push your fix again"
		return explanation{why: fmt.Sprintf(why, name, m.push.Number), remedy: "pacectl rollback"}
	}
	return found
}

// activityNote returns what the machine does, for the end of a sentence. It leaves out a soak, whose countdown would
// make a waiting command repeat that sentence.
func (c Contact) activityNote() string {
	if c.Activity == "" || c.InPhase == 0 {
		return ""
	}
	return " (" + c.Activity + ")"
}

// findBehindEarlierCanary describes a machine that waits for the canary of an earlier change.
func (p *Plan) findBehindEarlierCanary(canary *machine) finding {
	waiting := finding{outcome: OutcomePending, progress: Waiting}
	found := waiting.because(forAbsence, "pacectl show", p.name(canary.ID),
		"the canary %s has no result for an earlier change: %s", cmp.Or(canary.Problem, "that may have broken it"))
	if canary.Deployment.State == fleet.AttemptRunning {
		found = p.findApplying(canary, false)
	}

	found.weight = forEarlierCanary

	// A soak or a revert ends by itself. A hold would keep the fix, and any rollback, from this machine.
	isPastApply := canary.Deployment.State == fleet.AttemptRunning && canary.Answers && !canary.InApply
	if isPastApply && !p.seemsToHang(canary) {
		return found
	}
	return p.withHold(found, canary)
}

// withHold adds a hold on m as the second choice. found must have a reason.
func (p *Plan) withHold(found finding, m *machine) finding {
	explain := found.explain
	found.explain = func() explanation {
		e := explain()
		e.hold = "pacectl hold " + p.name(m.ID)
		return e
	}
	return found
}

// staysBehind reports whether pushes come so fast that m never starts an attempt. found describes m.
// Only the pushes since m has connected count, so a laptop that returns causes no warning.
func (p *Plan) staysBehind(m *machine, found finding) bool {
	if found.progress != Rolling || !m.canStart() || m.attempt.Adopt {
		return false
	}

	connectedAt := p.observed.Now - int64(m.Connected.Seconds())
	missed := 0
	for i := range p.rollout.Pushes { // They are listed newest first, and a serial is a Unix time.
		push := &p.rollout.Pushes[i]
		if push.Number <= m.Deployment.AttemptPush || push.Serial < connectedAt {
			break
		}
		if push != m.newest && push.Only.Selects(m.Member) {
			missed++
		}
	}
	return missed >= missedPushesWarning
}
