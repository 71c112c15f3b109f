package planner

import (
	"cmp"
	"slices"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/queue"
)

// This file decides whether a machine is due for an attempt. A new change is due at once. A machine that has failed,
// lost its bundle or needs a repair follows the schedule in retryDelays. The fleet's state holds each machine's
// position in that schedule, so that a script which restarts the leader does not reset the position.
//
// m.attempt is the machine's next attempt, and m.Deployment describes its latest one.

// retryDelays has the wait between a machine's last result and each retry. A lost bundle or a repair starts at
// the first entry, and so at once. A failed attempt starts at the second entry.
var retryDelays = []time.Duration{0, 2 * time.Minute, 10 * time.Minute, time.Hour, 6 * time.Hour, 16 * time.Hour}

const (
	// scheduleReset is how long after a successful retry the schedule starts over.
	scheduleReset = 24 * time.Hour
	// repairAfter is how long a machine must be unhealthy or drifted before its repair.
	// The machine checks itself every five minutes, so by then it has seen the problem twice.
	repairAfter = 6 * time.Minute
)

// timing says whether a machine's next attempt should start now, and which kind of attempt it is.
type timing struct {
	due     bool
	repair  bool // the attempt runs because the check script keeps failing, or files have drifted
	retries int  // the attempt's position in retryDelays, from 1; 0 if it is no retry. Also set if it is not due yet.
}

// needsRepair reports whether a machine that runs push should apply it again, although nothing is new.
func needsRepair(deployment *fleet.Deployment, push *fleet.Push) bool {
	return push.Repair && deployment.Repairable()
}

// timingOf decides when m starts m.attempt.
func (p *Plan) timingOf(m *machine) timing {
	deployment := &m.Deployment
	shouldRenew := m.renews && len(m.attempt.Carried) == 0 && p.brakeOn(m) == nil
	// hasTarget means that m's last apply has succeeded, and that nothing is new.
	hasTarget := deployment.Clean() && len(m.attempt.Carried) == 0 && !shouldRenew
	needsRepair := needsRepair(deployment, m.push)
	// hasNothingNew means that m has already tried this push, and that no other change, such as a label, waits for it.
	hasNothingNew := m.attempt.Push == deployment.AttemptPush && len(deployment.Pending) == 0

	switch {
	case m.attempt.Adopt: // m already has the push's files, and only records the new signature.
		return timing{due: true}

	case hasTarget && !needsRepair:
		return timing{}

	case m.repeatsLastAttempt() && deployment.State.Postponed() && deployment.Retries > 0 && p.hasStoppedChange(m):
		return timing{} // It has put off a retry, and the change was stopped meanwhile.

	case m.repeatsLastAttempt() && deployment.State.Postponed():
		// The last attempt was deferred or did not start, so this attempt takes its place.
		return timing{due: true, repair: deployment.Repair && needsRepair, retries: deployment.Retries}

	case hasTarget: // It needs a repair.
		if m.RepairableFor < repairAfter || !p.mayRepair(m) {
			return timing{repair: true}
		}
		due, retries := p.scheduled(m)
		return timing{due: due, repair: true, retries: retries}

	case deployment.Lost() && hasNothingNew && !deployment.DueNow:
		// m has lost its bundle. apply itself may be the cause, so follow the schedule instead of looping.
		// deployment.DueNow skips the schedule. It is set, for example, if the disk returned to an image at a boot.
		due, retries := p.scheduled(m)
		return timing{due: due, retries: retries}

	case !m.repeatsLastAttempt(): // m has other changes than last time, or an immediate retry was requested.
		return timing{due: true}

	case m.renews && !deployment.AttemptRenews(): // The helper has renewed the certificate since m's last attempt.
		return timing{due: true, retries: deployment.Retries + 1}

	case m.renews && len(m.attempt.Carried) == 0 && !queue.IsRetrying(m.Provision):
		// Only the renewal has failed. Its retry begins with the helper; see fleet.View.CertificateToRenew.
		// While the helper has no answer, the usual schedule below retries the stored certificate.
		return timing{}

	case !m.mayRetry(), p.hasStoppedChange(m), deployment.Repair && !p.mayRepair(m):
		// m would repeat an attempt that has not succeeded, but may not retry by itself.
		return timing{repair: deployment.Repair}
	}

	due, retries := p.scheduled(m)
	return timing{due: due, repair: deployment.Repair, retries: retries}
}

// scheduled reports whether an attempt that follows the retry schedule is due, and returns its timing.retries.
func (p *Plan) scheduled(m *machine) (due bool, retries int) {
	deployment := &m.Deployment
	// Use the absolute difference. Otherwise a clock that has jumped back would delay the retry by that jump.
	waited := time.Duration(max(p.observed.Now-deployment.Ended, deployment.Ended-p.observed.Now)) * time.Second

	position := deployment.Retries
	if deployment.State.Failed() {
		position = max(position, 1)
	} else if waited >= scheduleReset {
		position = 0
	}
	// Never retry an attempt that has rebooted the machine, to avoid a reboot loop.
	// Position 0 is not a retry: it is the first repair, or the first attempt after a lost bundle.
	if deployment.Rebooted && position > 0 {
		return false, 0
	}

	if position >= len(retryDelays) {
		return false, position + 1
	}

	delay := retryDelays[position]
	if m.onlyRenews() {
		delay = deployment.Certificate.LimitWait(delay, deployment.Ended)
	}
	return waited >= delay, position + 1
}

// mayRetry reports whether m has failed, and the failure is probably transient. That is so unless m is a canary,
// because any other machine gets only changes that have already worked in its group.
// Never retry on a voter whose attempt broke its network, because that risks the quorum.
func (m *machine) mayRetry() bool {
	return m.Deployment.State.Failed() && !m.isCanary() && !m.HasRiskedQuorum()
}

// hasStoppedChange reports whether m has failed with a change that a single failure stops: a canary's, a voter's, or
// any failure if the limit is 1. The change is then the likely cause, and a retry would break m's service again.
// A stop by several failures does not count. Otherwise three transient failures would stop a lab for good.
func (p *Plan) hasStoppedChange(m *machine) bool {
	return slices.ContainsFunc(m.Deployment.FailedWith, func(c fleet.Change) bool {
		return m.carries(c) && (m.push.MaxFailures == 1 || p.decisiveFailure(c, m, m.group, m.push) != nil)
	})
}

// willRetry reports whether m has failed, and tries again by itself, because retryDelays still has a retry for it.
func (m *machine) willRetry() bool {
	return m.attempt.Retries > 0 && m.attempt.Retries <= len(retryDelays) && m.Deployment.State.Failed()
}

// mayRepair reports whether m may apply again because it is unhealthy or drifted.
// There is no repair while m's health counts against a change, because repairing a canary would hide a bad change.
// There is none either once repairs have failed on too many other machines. The cause is then probably elsewhere,
// such as in a database.
func (p *Plan) mayRepair(m *machine) bool {
	if p.isBlamed(m) {
		return false
	}

	p.countFailedRepairs()
	// If m's own repair has failed, m may retry it. The limit below only keeps more machines from starting a repair.
	if own := m.Deployment; own.Repair && own.State.Failed() {
		return true
	}

	// A voter has a stricter limit: it starts no repair while any voter's repair has failed.
	failed := p.failedRepairs[poolKey{m.group, m.push.Number}]
	return failed < m.push.MaxFailures && (m.isLearner() || !p.voterRepairFailed)
}

// countFailedRepairs fills p.failedRepairs and p.voterRepairFailed. Only its first call does anything.
func (p *Plan) countFailedRepairs() {
	if p.failedRepairs != nil {
		return
	}

	p.failedRepairs = map[poolKey]int{}
	for _, m := range p.machines {
		state := m.Deployment.State
		countsAsFailed := state.Failed() || state == fleet.AttemptMissing || state == fleet.AttemptOverdue
		if m.Deployment.Repair && countsAsFailed {
			p.failedRepairs[poolKey{m.Deployment.Group, m.Deployment.AttemptPush}]++
			p.voterRepairFailed = p.voterRepairFailed || !m.isLearner()
		}
	}
}

// Overdue lists the learners that take over three times as long as their canary, plus two minutes. If the canary alder
// took 1 minute, birch is overdue after 5 minutes. running says how long each attempt has lasted, by machine id.
// A canary has nothing to be compared with, so its push's time limit counts instead.
// The executor may hash the push's large files before it starts the attempt, so the limit also has the time for that.
// A voter is never overdue, because the other voters must wait for its result however long it takes.
func Overdue(v *fleet.View, running map[string]time.Duration) (late []fleet.Member) {
	if len(running) == 0 {
		return nil
	}

	const assumedSeconds = 600          // if no canary's time is known
	const slowestHashSpeed = 10_000_000 // bytes per second, as on an SD card

	// slowest has the seconds of the slowest successful canary, for each change in each group.
	// It is at least 1, because 0 means that no canary's time is known.
	slowest := map[cohort]int64{}
	for m := range v.ReadMembers() {
		for _, part := range m.Deployment.Carried {
			if part.IsCanary() && m.Deployment.State == fleet.AttemptApplied {
				key := cohort{part.Change, m.Deployment.Group}
				slowest[key] = max(slowest[key], m.Deployment.Seconds, 1)
			}
		}
	}

	for id, lasted := range running {
		m, _ := v.Member(id)
		deployment := &m.Deployment
		var usual int64
		for _, part := range deployment.Carried {
			usual = max(usual, cmp.Or(slowest[cohort{part.Change, deployment.Group}], assumedSeconds))
		}
		push := cmp.Or(v.Rollout().Push(deployment.AttemptPush), &fleet.Push{})
		if deployment.IsCanary() {
			usual = max(usual, int64((push.Timeout + push.SoakFor(deployment)).Seconds()))
		}

		limit := 3*time.Duration(cmp.Or(usual, assumedSeconds))*time.Second + 2*time.Minute
		limit += time.Duration(push.LargeSize/slowestHashSpeed) * time.Second
		if deployment.State == fleet.AttemptRunning && m.Role == fleet.RoleLearner && lasted > limit {
			late = append(late, m)
		}
	}
	return late
}
