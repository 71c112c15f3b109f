package agent

// This file runs the bundle's check script, and records whether the machine is healthy and its files have drifted.

import (
	"context"
	"errors"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/fleet"
	"pace-node/internal/util/async"
	"pace-node/internal/util/limit"
)

// checkGap is the wait between two runs of check after a revert.
const checkGap = 2 * time.Second

// driftRate limits how often a machine reports that its drift has ended, or is about other files. Each report costs the
// fleet a commit, and a daemon may rewrite a file all day. The start of a drift is always reported.
var driftRate = limit.Rate{Burst: 5, Every: 3 * time.Hour}

// isOfFormerFleet reports whether an attempt was for a fleet that this machine has left.
// The keys of that fleet no longer count, so the scripts that they have signed must not run.
func (s *Service) isOfFormerFleet(last executor.Status) bool {
	fleetID, _ := s.node.Fleet()
	return last.Fleet != "" && last.Fleet != fleetID
}

// check runs the check script once, and returns the status of the latest attempt. last is the status before that.
func (s *Service) check(ctx context.Context, last executor.Status) executor.Status {
	if s.isOfFormerFleet(last) {
		s.setHangs(false)
		s.setDrift("")
		s.setHealth("", "")
		return last
	}

	status, err := unlessItHangs(ctx, s, last, s.executor.Check)
	if err == nil && ctx.Err() == nil {
		s.setHangs(false)
	}

	switch {
	case ctx.Err() != nil: // The node is stopping, which says nothing about the machine's health.
	case errors.Is(err, errHangs): // The machine is unhealthy already.
	case errors.Is(err, executor.ErrBusy) && s.hangs.Load(): // The root unit is still in the call that hangs.
		s.setHealth(errHangs.Error(), "")
	case err != nil:
		s.setHealth(fleet.ExecutorDown+err.Error(), "")
	case status.AttemptID != last.AttemptID || status.Phase != last.Phase:
		// No attempt has run since last, so somebody has deleted or replaced the executor's state file.
		last = s.finish(ctx)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.recordReplaced = true // What this machine last told the leader is now outdated.
	default:
		s.setDrift(status.Drift)
		s.setHealth(status.Unhealthy, status.UnhealthyLine)
	}
	return last
}

// checkBefore lets the executor see whether the machine is healthy before an attempt. If the attempt fails, its
// operator must know whether the change is to blame, and the last periodic check may be five minutes old.
func (s *Service) checkBefore(ctx context.Context, order api.AttemptRequest, last executor.Status) {
	mayRevert := !order.Adopt && !order.Repair
	if !mayRevert || !last.HasCheck || s.isOfFormerFleet(last) {
		return
	}

	// The result is a part of the attempt's status.
	if s.seemsHealthy() {
		_, _ = unlessItHangs(ctx, s, last, s.executor.Check)
	} else if last.Reverted { // A slow service may have started since. If it is still down, its fix must not wait long.
		_, _ = unlessItHangs(ctx, s, last, s.executor.CheckBriefly)
	}
}

// checkAfterRevert returns the status once the good bundle's check has run. A revert does not undo what scripts did,
// so a service that the failed attempt has stopped may still be down.
//
// Services start slowly, so check repeats for RevertGrace. It must not repeat for its whole timeout. Until the leader
// has the result, the status is OK, the change reaches more machines, and its fix waits.
func (s *Service) checkAfterRevert(ctx context.Context, reverted executor.Status) executor.Status {
	deadline := time.Now().Add(executor.RevertGrace)
	for {
		status, err := unlessItHangs(ctx, s, reverted, s.executor.CheckBriefly)
		if err != nil {
			status = reverted
			status.Unhealthy = fleet.ExecutorDown + err.Error()
		}

		if status.Unhealthy == "" || time.Until(deadline) <= 0 || !async.Sleep(ctx, checkGap) {
			return status
		}
	}
}

func (s *Service) seemsHealthy() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.progress.Unhealthy == ""
}

// setHealth records why this machine is unhealthy, or "". lastLine is what check printed last.
func (s *Service) setHealth(unhealthy, lastLine string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	switch unhealthy {
	case s.progress.Unhealthy: // Only a change is logged.
	case "":
		s.cfg.Logger.Info("This machine is healthy again", "event", "check-passed")
	default:
		s.cfg.Logger.Warn("This machine is unhealthy: "+unhealthy, "event", "check-failed")
	}
	s.progress.Unhealthy = unhealthy
	s.progress.UnhealthyLine = lastLine
}

// reportExecutor makes the machine unhealthy, because its executor does not work.
func (s *Service) reportExecutor(err error) {
	s.setHealth(fleet.ExecutorDown+err.Error(), "")
	s.cfg.Announce()
}

// setDrift records which placed files somebody has changed, or "".
func (s *Service) setDrift(drift string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if drift == s.progress.Drift {
		return
	}
	if s.progress.Drift != "" && !s.driftUpdates.Take(time.Now(), driftRate) { // A later check tries again.
		return
	}

	if drift == "" {
		s.cfg.Logger.Info("The files are as the bundle has placed them again", "event", "drift-ended")
	} else {
		s.cfg.Logger.Warn("Files have drifted: "+drift, "event", "drift")
	}
	s.progress.Drift = drift
}
