package executor

import (
	"cmp"
	"errors"
	"time"

	"pace-node/internal/executor/scripts"
	"pace-node/internal/files/ledger"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
)

// A bundle's optional script "ready" runs before apply, and again before a reboot that apply asks for. It may say
// "not now", which ends the attempt as Deferred. The bundle stays unpacked, so that the node can run ready again later.
// Even if ready then agrees, apply waits for a new attempt.
//
// If a reboot cuts apply short, ready also runs before apply starts over. If it says "not now" then, the machine may
// have half of a bundle, and Status.Interrupted records that.

// guard returns the bundle whose ready script, if any, decides about the attempt.
//
// A push without ready is a decision to do without it. But a rollback may only be older than that script, and the
// work that the script protects still runs. So the machine then asks the bundle that it has.
func (s *state) guard() *unpacked {
	isUnguardedRollback := s.Trying.direction() == ledger.Rollback && !s.Trying.has(signed.ReadyScript)
	if isUnguardedRollback && s.LastGood != nil && s.LastGood.Fleet == s.Trying.Fleet {
		return s.LastGood
	}
	return s.Trying
}

// runReady runs the ready script of the attempt's guard, if that has one.
// If the script says "not now", reason is the last line that it printed. Otherwise reason is "".
func (a *applier) runReady(s *state) (reason, output string, err error) {
	output, err = a.runner.runScript(s.guard(), signed.ReadyScript)
	if script, _ := errors.AsType[scriptError](err); script.status == scripts.ExitNotNow {
		return cmp.Or(script.lastLine, "its ready script says not now"), output, nil
	}
	if s.guard() != s.Trying { // A bad push must not fail its own rollback.
		return "", output, a.ctx.Err()
	}
	return "", output, err
}

// askReady is the work of the phase Asking: it runs ready, and returns Applying or Deferred.
// The reason for a deferral goes into Status.Error. If ready itself fails, the caller ignores next, and fails the
// attempt.
func (a *applier) askReady(s *state) (next messages.Phase, err error) {
	s.Status.Error, s.Status.Output, err = a.runReady(s)
	if err != nil || s.Status.Error != "" {
		if !s.Status.BeforeApply { // apply has already run in part, until a reboot cut it short.
			s.Status.Interrupted = true
		}
		return messages.Deferred, err
	}
	if s.Status.BeforeApply {
		s.beginApply()
	}
	return messages.Applying, nil
}

// beginApply records that the bundle is about to change the machine. From then on, older bundles are refused.
func (s *state) beginApply() {
	s.Status.BeforeApply = false

	// Current is the serial (the signed version number) of the last bundle that succeeded. If an earlier revert to that
	// bundle has failed, Current is 0. Restore it, because this attempt's revert may still succeed.
	if s.LastGood != nil && s.LastGood.Fleet == s.Trying.Fleet {
		s.Status.Current = s.LastGood.Serial
	}

	// Floors remembers the bundles that the machine has begun to apply, so that it can refuse older ones.
	s.Floors = s.Floors.Begun(s.Trying.FloorName, s.Trying.Header, time.Now())
}

// deferral asks again whether a Deferred attempt must wait. It returns the reason, or "" if the attempt may go on.
// It returns ErrBusy while an attempt is being started, or while a script such as check runs between attempts.
func (a *applier) deferral() (string, error) {
	if !a.betweenAttempts.TryLock() {
		return "", ErrBusy
	}
	defer a.betweenAttempts.Unlock()

	s, err := a.store.current()
	if err != nil || s.Status.Phase != messages.Deferred {
		return "", err
	}

	// If only the reboot is left, other work on this machine may still block that reboot. blocker describes such work.
	if s.awaitsReboot() {
		if blocker := a.blocker(&s); blocker != "" {
			return blocker, nil
		}
	}
	reason, _, _ := a.runReady(&s) // If ready fails, the next attempt runs it again and records the failure.
	return reason, a.ctx.Err()
}
