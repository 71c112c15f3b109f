package rollout

import (
	"context"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/terms"
	"pace-node/internal/planner"
	"pace-node/internal/util/async"
)

const (
	// lookTimeout is how long all machines together have to look at their files. pacectl waits a little longer.
	lookTimeout = 25 * time.Second
	// parallelLooks is high, because the machines do the work.
	parallelLooks = 512
)

// FindRepeated returns the push that a proposed one would only repeat. In doubt it finds none, which costs a number.
func (s *Service) FindRepeated(
	ctx context.Context, from api.Sender, request api.RepeatRequest,
) (none api.Repeated, _ error) {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()

	v := s.node.View()
	running := planner.Repeated(v, &fleet.Push{
		Archive: request.Archive, Only: request.Only, Origin: request.Origin.Shortened(), Signer: request.Signer,
		Policy: request.Policy,
	})
	if running == nil || (from.Limited && !running.Limited) {
		return none, nil
	}

	// A new push also replaces one that the voters have lost, or that a wrong clock has dated.
	stored, err := s.openPush(ctx, running.Number)
	if err != nil || stored.header.Limits != request.Limits {
		return none, err
	}
	if terms.InFuture(running.Serial, time.Now().Unix()) || s.whyGone(ctx, running) != "" {
		return none, nil
	}
	if err := s.cfg.Signers.CheckAccepted(ctx, running.Signer); err != nil {
		return none, err
	}
	if !s.isIntact(ctx, v, running) {
		return none, nil
	}

	repeated := api.Repeated{Number: running.Number, Serial: running.Serial, Since: v.Revision()}
	for m := range v.ReadMembers() {
		if running.Only.Selects(m) && m.Deployment.State.Open() {
			repeated.Since = min(repeated.Since, m.Deployment.Attempt-1)
		}
	}
	return repeated, nil
}

// isIntact reports whether the online machines with a push still have its files as they should be.
// It asks them, because their last look for drift may be minutes old.
func (s *Service) isIntact(ctx context.Context, v *fleet.View, push *fleet.Push) bool {
	observed := s.observations(v, v.ReadMembers())
	if observed.Settling {
		return false
	}

	var ids []string
	for m := range v.ReadMembers() {
		if m.Deployment.Push != push.Number || !push.Only.Selects(m) {
			continue
		}
		if s.appliedName(m) != "" { // It has built the files with its former name.
			return false
		}
		if _, isOnline := observed.Contacts[m.ID]; isOnline {
			ids = append(ids, m.ID)
		}
	}

	ctx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	async.Parallel(ids, parallelLooks, func(_ int, id string) {
		answer, err := api.OrderDrift.Send(ctx, s.node, id, api.None{})
		if err != nil || terms.IsRepairableDrift(answer.Drift) {
			giveUp()
		}
	})
	return ctx.Err() == nil
}
