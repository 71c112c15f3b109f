package planner

import (
	"reflect"
	"slices"

	"pace-node/internal/fleet"
)

// This file decides whether an attempt is out of date, because commands arrive between its plan and its result.

// StillGranted returns those of p.Grant that the planner also grants in v, which is p's state or a later one.
func (p *Plan) StillGranted(v *fleet.View) (attempts []fleet.Attempt) {
	if v.Revision() == p.view.Revision() {
		return slices.Clone(p.Grant)
	}

	planned := map[string]fleet.Attempt{}
	for _, attempt := range p.Grant {
		planned[attempt.ID] = attempt
	}
	for _, attempt := range New(v, p.observed).Grant {
		if reflect.DeepEqual(attempt, planned[attempt.ID]) {
			attempts = append(attempts, attempt)
		}
	}
	return attempts
}

// IsRolledBack reports whether m's open attempt brings a push that a rollback to other files has since replaced.
// The operator has then rejected that push, so m reverts as if check had failed. An ordinary push rejects nothing.
// A held machine stays as it is, because somebody may be looking for the fault there.
func IsRolledBack(v *fleet.View, m *fleet.Member) bool {
	deployment := &m.Deployment
	tried := v.Rollout().Push(deployment.AttemptPush)
	isHeld := deployment.Hold.On || deployment.LocalHold.On
	if isHeld || tried == nil || !deployment.Carries(fleet.PushChange(tried.Number)) {
		return false
	}

	// The rollback need not be the newest push, because a fix may follow it at once.
	for _, later := range v.Rollout().Pushes { // newest first
		isRollbackSince := later.Origin.Restores != 0 && later.Revision > deployment.Attempt
		// A limited key must not fail another key's push. That would stop machines outside its limit.
		mayReject := !later.Limited || later.Signer == tried.Signer
		if isRollbackSince && mayReject && later.Only.Selects(m) {
			return later.FilesPush != tried.FilesPush
		}
	}
	return false
}

// RejectedPushes returns the numbers of the pushes that m must no longer reboot for, because they were rolled back.
// m's latest attempt must be open.
func RejectedPushes(v *fleet.View, m *fleet.Member) (numbers []int) {
	rollout := v.Rollout()
	next := rollout.Push(m.Deployment.AttemptPush)
	if next == nil || m.Deployment.Clean() { // After a success, no reboot is due.
		return nil
	}
	for _, push := range rollout.Pushes {
		if push.Number < next.Number && isRejected(rollout, m, next, push.Number) {
			numbers = append(numbers, push.Number)
		}
	}
	return numbers
}

// MayStart reports whether m's latest attempt should still start, if m has not started it yet.
// The order to apply would have m's present labels, secrets and helper's files. Anything that is newer than the grant
// would then reach m without a canary, and the attempt's other changes would be blamed for its failure.
// deployment.Attempt is the state's revision at the grant, so any higher revision is newer.
func MayStart(v *fleet.View, m *fleet.Member) bool {
	deployment := &m.Deployment
	if deployment.State != fleet.AttemptRunning || deployment.Hold.On {
		return false
	}
	if v.Recovery().Predates(deployment.Attempt) { // The attempt was granted before the last "pacectl recover".
		return false
	}

	newest := v.Rollout().NewestFor(m)
	pushedSince := newest == nil || newest.Revision > deployment.Attempt // nil: no push selects m any more

	// These are the revisions at which m's labels or row, m's secrets and the helper's answer last changed.
	changedSince := max(m.InputChanged(), deployment.SecretsChanged, deployment.AnswerChanged) > deployment.Attempt

	// deployment.Upgrade is the version of pace-node that m should install now. If an operator has changed that since
	// the grant, the attempt still carries the version that m was to install before.
	upgradeWithdrawn := slices.ContainsFunc(deployment.Carried, func(part fleet.Part) bool {
		return part.Kind == fleet.OfUpgrade && part.Value != deployment.Upgrade
	})
	return !pushedSince && !changedSince && !upgradeWithdrawn
}
