package agent

// This file keeps Service.progress, which is this node's copy of the latest attempt's status, as the leader gets it.

import (
	"hash/crc32"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/format/messages"
)

// observe records the executor's answer.
func (s *Service) observe(status executor.Status, err error) {
	s.mu.Lock()
	couldRevert := s.mayRevertLocked()
	s.executorErr = err
	if err == nil {
		s.setLocked(s.progressOf(status))
	}
	hasEnded := couldRevert && !s.mayRevertLocked()
	s.mu.Unlock()

	if hasEnded {
		s.cfg.Announce()
	}
}

// MayRevert reports whether an attempt may be unfinished. Its revert could then install an earlier pace-node.
func (s *Service) MayRevert() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mayRevertLocked()
}

func (s *Service) mayRevertLocked() bool {
	progress := &s.progress
	awaitsReboot := progress.RebootDue || progress.Phase == messages.NeedsReboot
	return s.executorErr != nil || progress.Phase.Running() || awaitsReboot
}

// setLocked replaces s.progress, and wakes the requests that wait for a change. The caller holds s.mu.
func (s *Service) setLocked(progress api.Progress) {
	s.progress = progress
	close(s.changed)
	s.changed = make(chan struct{})
}

// progressOf turns the executor's status into the answer for the leader.
func (s *Service) progressOf(status executor.Status) api.Progress {
	rebooting := status.Phase == messages.Rebooting || status.Phase == messages.RebootingToRevert
	deferredAfterApply := status.Phase == messages.Deferred && !status.BeforeApply
	progress := api.Progress{
		AttemptID: status.AttemptID,
		State:     attemptState(status),
		Phase:     status.Phase,
		Serial:    status.Current,
		Tried:     status.Serial,
		Carried:   status.Carried,
		Seconds:   status.Seconds,
		Labels:    status.Labels,
		Name:      status.Name,
		Unhealthy: status.Unhealthy,
		Drift:     status.Drift,
		Rebooted:  status.Rebooted || (rebooting && s.executor.CanReboot()), // A coming reboot counts too.

		RebootDue:   deferredAfterApply,
		Interrupted: status.Interrupted,
		// The leader notices a reboot by a change of this number. An empty id gives 0.
		Boot: int64(crc32.ChecksumIEEE([]byte(s.executor.BootID()))),

		UnhealthyLine: status.UnhealthyLine,
	}

	if s.hangs.Load() { // The executor has only the result of an earlier check.
		progress.Unhealthy = errHangs.Error()
		progress.UnhealthyLine = ""
	}
	if !status.Phase.Running() {
		progress.SideEffects = status.SideEffects
	}
	if status.Phase == messages.Applied || status.Phase == messages.NeedsReboot {
		progress.SideEffects.LockoutUntested = paths(status.Baseline).has(lockoutUntested)
	}
	if status.Phase == messages.NeedsReboot || status.Phase == messages.Deferred {
		progress.Error = status.Error
	}
	if status.Phase == messages.Failed {
		progress.Error = failureOf(status)
	}
	if status.Phase == messages.Failed || status.Phase == messages.Checking {
		progress.ErrorLine = status.ErrorLine
	}
	return progress
}

// failureOf returns the result of a failed attempt. The history leaves out its part about health. An entry is final
// only when the next attempt starts, and check may have begun to fail long after the revert.
func failureOf(status executor.Status) string {
	if status.Reverted && status.HasCheck && status.Unhealthy != "" {
		return status.Failure() + ". It was unhealthy after the revert: " + status.Unhealthy
	}
	return status.Failure()
}
