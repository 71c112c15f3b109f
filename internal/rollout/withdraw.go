package rollout

// This file makes a machine without a push delete the secrets that it no longer gets. planner/withdrawals.go says when.
// The leader keeps the answers in memory, so each new leader asks again.

import (
	"context"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
)

const (
	// withdrawTimeout leaves the machine the time to start its executor.
	withdrawTimeout = 20 * time.Second
	// withdrawGap is the wait after a failure.
	withdrawGap = time.Minute
)

// withdrawal is what the leader has heard of a machine's deleted secrets. leader.mu guards it.
type withdrawal struct {
	asking bool
	done   uint64    // see planner.Contact.Withdrawn
	failed time.Time // when the latest order has failed; zero after a success
}

// withdrawSecrets sends the order in the background, if that is due.
func (l *leader) withdrawSecrets(ctx context.Context, v *fleet.View, id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	m, _ := v.Member(id)
	w := &l.contactLocked(id).withdrawal
	if w.asking || w.done >= m.Deployment.SecretsChanged || time.Since(w.failed) < withdrawGap {
		return
	}

	request := api.WithdrawRequest{LabelChanges: labelChanges(v, id)}
	for _, secret := range v.Secrets() {
		if !secret.Selects(id, m.Labels) { // A removed secret selects no machine.
			request.Delete = append(request.Delete, secret.Name)
		}
	}

	w.asking = true
	l.workers.Go(func() {
		call, cancel := context.WithTimeout(ctx, withdrawTimeout)
		defer cancel()
		_, err := api.OrderWithdraw.Send(call, l.node, id, request)

		l.mu.Lock()
		defer l.mu.Unlock()
		if err == nil {
			*w = withdrawal{done: m.Deployment.SecretsChanged}
		} else {
			*w = withdrawal{done: w.done, failed: time.Now()}
			l.cfg.Logger.Debug("Cannot make a machine delete its old secrets", "id", id, "error", err)
		}
		l.wakeLeader.Send()
		l.wakeVerdict.Send()
	})
}
