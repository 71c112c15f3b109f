package executor

// This file decides whether and where an attempt continues after a restart of this process, or of the machine.

import (
	"time"

	"pace-node/internal/format/messages"
)

// mustResume reports whether a process that has just started must continue the attempt. boot is the boot's id.
//
// A deferred attempt continues only if the reboot that it waited for has happened. The leader keeps asking a deferred
// machine, and under systemd each question starts this process. Resuming would write to the disk each time.
func (s *state) mustResume(boot string) bool {
	if s.Status.Phase == messages.Deferred {
		return s.awaitsReboot() && s.Boot != boot
	}
	return s.Trying != nil
}

// resume decides where an unfinished attempt continues after this process has restarted. boot is the boot's id.
// scriptSurvived means that a script kept running during the restart, so the script need not start over.
func (s *state) resume(boot string, scriptSurvived bool) {
	if s.Status.Phase.Running() {
		s.countWork(min(time.Since(s.CountedUntil), maxDowntime))
	}
	s.CountedUntil = time.Now()

	// apply has not begun, and the change may have been stopped or replaced meanwhile. So wait for a new attempt.
	if s.Status.BeforeApply {
		s.Status.Error = "the machine or its node restarted before apply began"
		s.enter(messages.Deferred)
		return
	}

	crashed := s.MayRevert // See again.go.
	s.ApplyDue = s.ApplyDue || crashed
	s.Repeating = s.Repeating && scriptSurvived // After an unsaved revert, apply may need its reboot again.

	rebooted := boot != s.Boot
	awaitedReboot := s.awaitsReboot()
	if rebooted {
		s.Boot = boot
		s.RebootDue = false
		s.RebootFor = nil
		s.Status.Rebooted = true
	}

	if rebooted && awaitedReboot {
		s.RebootedForward = true // The reboot that apply asked for has happened, so a revert will need one too.
		s.Status.Error = ""
	}
	if crashed {
		s.Restarts++
	}
	if crashed || (rebooted && awaitedReboot) {
		s.enter(messages.Confirming)
		return
	}

	wasReconnecting := s.Status.Phase == messages.Reconnecting
	if wasReconnecting {
		s.enter(s.ResumePhase)
	}

	// After a boot, go back to Asking, which runs the ready script, unless the operator gave --now. The earlier answer
	// may be out of date: ready may allow changes only at night, and a power cut may have lasted until noon.
	// apply may or may not have begun, because the phase Applying is saved before the script starts.
	if rebooted && s.Status.Phase == messages.Applying && !s.Now {
		s.enter(messages.Asking)
	}

	switch s.Status.Phase {
	case messages.Rebooting, messages.NeedsReboot:
		// Only this process has restarted. The reboot is still due, so the phase stays.
		s.MayRevert = followsApply(s.Status.Phase) && !s.RebootOrdered
	case messages.RebootingToRevert:
		if rebooted {
			s.enter(messages.Failed)
		}
	case messages.Asking, messages.Applying, messages.Reverting:
		if !scriptSurvived && !wasReconnecting { // No script runs while the machine waits for its network.
			s.Restarts++
		}
		s.reconnectBeforeScript(rebooted, wasReconnecting)
	default: // What was verified before the restart may no longer be true.
		s.Restarts++
		s.enter(messages.Confirming)
	}
}

// reconnectBeforeScript makes a script that starts over after a boot wait for the network.
// If only this process has restarted during that wait, the wait continues. But a second boot ends it: a watchdog may
// keep rebooting a machine that has no network before the wait is over.
func (s *state) reconnectBeforeScript(rebooted, wasReconnecting bool) {
	startsWaiting := rebooted && !wasReconnecting
	keepsWaiting := wasReconnecting && !rebooted
	if startsWaiting || keepsWaiting {
		s.ResumePhase = s.Status.Phase
		s.enter(messages.Reconnecting)
	}
}
