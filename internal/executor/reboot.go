package executor

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/util/async"
)

// A script asks for a reboot by creating the file $PACE_REBOOT. If the reboot would interrupt somebody's work, the
// machine does not reboot, unless the script has written "force" to that file. The machine then skips the check script,
// but tests that apply has not cut it off from the fleet. If that test passes, the attempt ends as Deferred.
// The attempt continues after the next boot, or when the leader grants it again.
// A grant is the leader's permission to start an attempt.

const (
	// rebootNotice gives the leader time to hear of a reboot, so that it waits longer for the machine.
	rebootNotice = 2 * time.Second
	// rebootTimeout is how long the system may take to stop this process, once it was asked to reboot.
	rebootTimeout = 10 * time.Minute
	// shutdownPoll is how often a scheduled shutdown is looked up, because a person may cancel it.
	shutdownPoll = 15 * time.Second
)

// blockedError says which work has prevented a reboot.
type blockedError string

func (e blockedError) Error() string { return string(e) }

// scriptShutsDown reports whether a shutdown was started or scheduled since the attempt began.
func (a *applier) scriptShutsDown(s *state) bool {
	shutdown := a.Power.Shutdown()
	return shutdown != "" && shutdown != s.EarlierShutdown
}

// blocker describes the work that the attempt's reboot must wait for, or returns "".
func (a *applier) blocker(s *state) string {
	if s.RebootForced || a.folders.rebootForced(s) {
		return ""
	}
	if !a.Power.CanReboot() { // Waiting would not help. With no blocker, Power.Reboot is called, and reports the error.
		return ""
	}
	return CleanLastLine(a.Power.Blocker())
}

// rebootForward is the work of the phase Rebooting: the reboot after apply, as opposed to a reboot after a revert.
// It returns only if the machine has not rebooted.
//
// If the reboot must wait, the next phase is Confirming, which tests that apply has not broken the network.
// That test cannot wait for the reboot, because the push may go on to other machines meanwhile.
func (a *applier) rebootForward(s *state) (messages.Phase, error) {
	// Run the ready script again, because apply may have taken so long that its first answer is out of date.
	// s.Now comes from the operator's --now, which skips the ready script.
	aboutToOrderReboot := a.Power.CanReboot() && !s.RebootOrdered && !a.scriptShutsDown(s)
	if aboutToOrderReboot && !s.Now {
		reason, output, err := a.runReady(s)
		if err != nil {
			s.Status.addSection(signed.ReadyScript, output)
			return noPhase, err
		}
		if reason != "" {
			s.Status.Error = reason
			return messages.Confirming, nil
		}
	}

	err := a.reboot(s)
	if errors.Is(err, errRolledBack) {
		return noPhase, err
	}
	s.Status.Error = err.Error()
	if _, blocked := errors.AsType[blockedError](err); blocked {
		return messages.Confirming, nil
	}
	return messages.NeedsReboot, a.ctx.Err()
}

// reboot waits for the system to stop this process. It always returns an error, which says why that did not happen.
func (a *applier) reboot(s *state) error {
	if !s.RebootForced { // Keep the script's "force" in the state, which survives a restart.
		s.RebootForced = a.folders.rebootForced(s)
	}

	// If a script has scheduled a shutdown itself, wait for that shutdown in place of ordering one.
	if a.scriptShutsDown(s) {
		for a.scriptShutsDown(s) {
			if !async.Sleep(a.ctx, shutdownPoll) {
				return a.ctx.Err()
			}
		}
		return errors.New("the scheduled shutdown was cancelled")
	}

	// Save the request before rebooting, and never repeat it. Then even an unchanged boot id causes no reboot loop.
	if s.RebootOrdered {
		return errors.New("a reboot was ordered, but the system reports no new boot")
	}

	// Only the installed service can reboot. Any other process needs no notice, but still goes on to Power.Reboot,
	// whose error says why the machine does not reboot.
	if a.Power.CanReboot() {
		if !async.Sleep(a.ctx, rebootNotice) {
			return a.ctx.Err()
		}
	}
	if s.Status.Phase == messages.Rebooting && a.isAbandoned(s) {
		return errRolledBack
	}
	if blocker := a.blocker(s); blocker != "" {
		if err := a.ctx.Err(); err != nil {
			return err
		}
		return blockedError(blocker)
	}

	s.RebootOrdered = true
	s.MayRevert = false // No revert follows in this boot, and the system may not wait for an orderly stop.
	if err := a.store.save(*s); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(a.ctx, rebootTimeout)
	defer cancel()
	if err := a.Power.Reboot(ctx); err != nil {
		return err
	}

	<-ctx.Done()
	return fmt.Errorf("the system did not reboot within %s", rebootTimeout)
}

// awaitsReboot reports whether apply has finished, and the reboot that it asked for has not happened.
func (s *state) awaitsReboot() bool {
	switch s.Status.Phase {
	case messages.Rebooting, messages.NeedsReboot:
		return true
	case messages.Confirming, messages.Deferred:
		// RebootDue alone is not enough, because a new attempt inherits it from the previous attempt.
		// If the ready script defers that new attempt, its apply has not run yet.
		return s.RebootDue && !s.Status.BeforeApply
	default:
		return false
	}
}

// inputsOf returns the digest that decides whether a new grant continues an attempt that waits to reboot.
// If the digest is unchanged, only the reboot is left to do. Otherwise a new attempt runs apply again.
//
// The digest covers all that apply gets: the bundle, the variables, the secrets and the helper's files.
// It also covers Request.Repair, because a repair never reverts, and so an ordinary attempt must not continue a repair.
// good is the last bundle that succeeded, or nil.
func inputsOf(header signed.Header, job Job, good *unpacked) string {
	// These fields may change from one grant to the next, and apply never sees them.
	job.AttemptID = ""
	job.Now = false
	job.Soak = 0
	job.Baseline = 0
	job.Carried = nil
	job.Rejected = nil
	job.Original = 0

	// Keep only the deletions of secrets that this machine has. Delete also names the secrets of all other machines,
	// and a new secret for another machine must not make apply run again here.
	names := job.Secrets.Delete
	job.Secrets.Delete = nil
	for _, name := range names {
		hasSecret := good != nil && good.Secrets[name].Signer != ""
		if hasSecret {
			job.Secrets.Delete = append(job.Secrets.Delete, name)
		}
	}

	encoded, _ := json.Marshal(job)
	return fmt.Sprintf("%x", sha256.Sum256(append(encoded, header.Raw...)))
}

// continueDeferred returns the state in which an attempt that waits to reboot continues under a new grant.
// apply does not run again. A new attempt would unpack the bundle into a new folder, but the first apply may have left
// files in the old folder that undo needs.
func (a *applier) continueDeferred(s state, request Request) state {
	s.Status.AttemptID = request.AttemptID
	s.Status.Baseline = request.Baseline
	s.Status.Error = ""
	s.Soak = min(request.Soak, MaxSoak)
	s.Restarts = 0
	s.EarlierShutdown = a.Power.Shutdown()
	s.Network = a.Power.Network()
	s.Now = request.Now
	s.enter(messages.Rebooting)
	return s
}
