package leader

// This file has auto-approve, which is a period in which the leader approves every join request.

import (
	"context"
	"fmt"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/enrollment"
	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/util/display"
)

// StartAutoApprove approves all join requests for a while.
func (s *Service) StartAutoApprove(ctx context.Context, from api.Sender, r api.AutoApproveRequest) (api.Done, error) {
	return s.changeJoins(ctx, func(j *Joins) (string, error) { return j.startAutoApprove(ctx, r.Seconds, from.Key) })
}

// StopAutoApprove makes join requests wait for manual approval again.
func (s *Service) StopAutoApprove(ctx context.Context, from api.Sender, _ api.None) (api.Done, error) {
	return s.changeJoins(ctx, func(j *Joins) (string, error) {
		j.update(j.list.StopAutoApprove)
		j.term.audit(ctx, fleet.ActionSetAutoApprove, "", "off", from.Key)
		return "Auto-approve is off.", nil
	})
}

// startAutoApprove turns auto-approve on, and approves the machines that already wait.
func (j *Joins) startAutoApprove(ctx context.Context, seconds uint64, by identity.PublicKey) (string, error) {
	duration, err := enrollment.AutoApproveDuration(seconds)
	if err != nil {
		return "", api.Refuse(err.Error(), "For example: pacectl approve --all-for=15m")
	}

	// Auto-approve lets strangers in, so it does not start without an entry in the audit log.
	audit := fleet.Audit{What: fleet.ActionSetAutoApprove, Detail: display.Span(duration)}
	entry := fleet.NewCommand(audit, by.String(), time.Now().Unix())
	if _, err := j.manager.Propose(ctx, entry); err != nil {
		return "", err
	}

	rows, err := j.decide(func(now time.Time) ([]enrollment.RowID, error) {
		return j.list.StartAutoApprove(now, duration)
	})
	if err != nil {
		return "", err
	}
	time.AfterFunc(duration, j.manager.Refresh) // Notice the end at once, for the health check and the beacons.

	j.manager.Env.Log.Warn(
		"Auto-approving joins for "+display.Span(duration)+". To stop, run: pacectl approve --all-for=off",
		"event", "auto-approve", "for", duration)

	text := fmt.Sprintf("Joins are auto-approved for %s. ", display.Span(duration))
	err = j.addMembers(ctx, rows, byAutoApprove)
	switch {
	case err == nil:
		return text + display.Plural(len(rows), "waiting machine is", "waiting machines are") + " approved.", nil
	case j.manager.Status().Leads():
		// Auto-approve stays on while this machine leads. After an error, the operator would believe that it is off.
		return text + "The approval of a waiting machine will be retried. Its first try has failed with: " +
			api.FailureOf(err).Reason, nil
	}
	return "", err
}

// retryAutoApprovals approves the machines that wait although auto-approve is on, because their approval could not be
// saved. It returns those rows, and the caller must add them as members. The caller holds j.mu.
func (j *Joins) retryAutoApprovals(now time.Time) []enrollment.Row {
	ids := j.list.AutoApproveWaiting(now)
	if len(ids) == 0 {
		return nil
	}
	return slices.DeleteFunc(j.list.Rows(now), func(r enrollment.Row) bool { return !slices.Contains(ids, r.RowID()) })
}
