package planner

import (
	"slices"

	"pace-node/internal/fleet"
)

// A machine deletes a secret at the start of an attempt. This file is about the machines that get no attempt, because
// no push is for them. The leader asks those to delete the secrets that they no longer get.
//
// Any other machine waits for its attempt. Its scripts may still need the secret, which the canary finds out.
// After that stop, the machines have the last copies of the value.

// mustWithdraw reports whether m has no bundle to run, and may have a secret that it no longer gets.
func (m *machine) mustWithdraw() bool {
	deployment := &m.Deployment
	return !m.hasBundleToRun() && deployment.Attempt != 0 && deployment.SecretsChanged > m.Withdrawn
}

func (m *machine) hasBundleToRun() bool { return m.newest != nil && m.newest.RunsOn(m.Member) }

// planWithdrawals sets p.Withdraw. A hold or a pause delays a withdrawal, like any other change to a machine.
// After a recovery, that gives the operator time to correct outdated labels.
func (p *Plan) planWithdrawals() {
	if p.view.Bool(fleet.SettingRolloutPaused) {
		return
	}
	for _, m := range p.machines {
		deployment := &m.Deployment
		isHeld := deployment.Hold.On || deployment.LocalHold.On
		if m.mustWithdraw() && m.Answers && !isHeld && !deployment.State.Open() && p.faultOf(m) == "" {
			p.Withdraw = append(p.Withdraw, m.ID)
		}
	}
}

// areRemovals reports whether there are changes, and all of them take a secret away.
func areRemovals(changes []fleet.Change) bool {
	isOther := func(c fleet.Change) bool { return c.Kind != fleet.OfSecretRemoval }
	return len(changes) > 0 && !slices.ContainsFunc(changes, isOther)
}

// findWithdrawal describes a machine that has no bundle to run, and has lost a secret.
func (p *Plan) findWithdrawal(m *machine) finding {
	switch {
	case !m.mustWithdraw():
		return finding{outcome: OutcomeApplied}
	case m.Deployment.Hold.On || m.Deployment.LocalHold.On:
		return finding{outcome: OutcomeHeld}
	case p.observed.isOffline(m.ID):
		return finding{outcome: OutcomeOffline}
	case m.CannotWithdraw || (!m.Answers && m.Problem != ""):
		return finding{outcome: OutcomeSkipped}
	}
	return p.pending()
}

// cannotWithdrawCause explains a machine that findWithdrawal skips.
const cannotWithdrawCause = "it has not deleted the secret, and is asked again each minute. Check its disk"

// keepsSecret reports whether m may still have a secret that one of the changes takes away, although no command waits
// for m. A machine that has never had an attempt has no secret.
func (m *machine) keepsSecret(changes []fleet.Change, outcome Outcome) bool {
	isLeftBehind := outcome == OutcomeOffline || outcome == OutcomeHeld || outcome == OutcomeSkipped
	lacksRemoval := func(c fleet.Change) bool { return c.Kind == fleet.OfSecretRemoval && !m.has(c) }
	return isLeftBehind && m.Deployment.Attempt != 0 && slices.ContainsFunc(changes, lacksRemoval)
}
