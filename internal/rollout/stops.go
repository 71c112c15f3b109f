package rollout

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

// logStops adds each stop to the audit log, once.
//
// An audit entry's Group identifies the event; it is not a group of machines. For a stop, it is a hash of the change
// and of the attempt that failed first. A new leader computes the same hash, and so does not log the stop again.
// If the change is resumed and stops again, another attempt is its oldest failure, so the stop gets a new entry.
func (l *leader) logStops(ctx context.Context, v *fleet.View, changes []planner.Verdict) error {
	failures := v.Rollout().Failures
	for _, verdict := range planner.FoldStops(changes) {
		// A change may be stopped by the failures of another change. Only that other change is logged.
		// verdict.Resume names the change that has failed, which is the one that an operator must resume.
		stoppedByOwnFailures := verdict.Progress == planner.Stopped && verdict.Resume == verdict.Change
		if !stoppedByOwnFailures {
			continue
		}
		isAgainst := func(f fleet.Failure) bool { return v.NameOfChange(f.Change) == verdict.Change }
		oldest := slices.IndexFunc(failures, isAgainst) // failures is sorted oldest first.
		if oldest < 0 {
			continue
		}

		failure := failures[oldest]
		group := fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, verdict.Change, " ", failure.Attempt)))
		if hasGroup(v, group) {
			continue
		}
		detail := strings.Join(verdict.ResumeAll(), ", ") + ": " + verdict.Why
		action := fleet.AuditMany{What: fleet.ActionStop, Group: group, Detail: detail, Machines: []string{failure.ID}}
		entry := fleet.Command{Payload: action}
		if err := l.node.Propose(ctx, entry); err != nil {
			return err
		}
	}
	return nil
}

// hasGroup reports whether the audit log has an entry of this group.
func hasGroup(v *fleet.View, group string) bool {
	for entry := range v.AuditBackward() {
		if entry.Group == group {
			return true
		}
	}
	return false
}
