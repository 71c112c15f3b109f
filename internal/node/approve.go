package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/enroll"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

// This file handles an operator's decisions on join requests. admit.go answers the machines that ask.

// EnrollControl implements api.Backend.
func (n *Node) EnrollControl(ctx context.Context, p api.Peer, c wire.EnrollControl) ([]byte, error) {
	var out any
	var err error
	if c.Op == wire.ControlList {
		out, err = n.enrollList(ctx)
	} else {
		out, err = n.enrollChange(ctx, p, c)
	}
	if err != nil {
		return nil, err
	}
	return encode(out)
}

func (n *Node) enrollList(ctx context.Context) (api.EnrollList, error) {
	out := api.EnrollList{V: api.DocumentVersion, Rows: []api.EnrollRow{}}
	var elsewhere error
	err := n.ask(ctx, func(now time.Time) {
		own := n.form.Own()
		if own.Mode == formation.Learner || own.Mode == formation.Voter && !n.isLeader() {
			elsewhere = n.notLeader("Only the leader has the join requests. Run this on a voter.")
			return
		}
		out.Cluster, out.Full = own.Cluster, n.list.Full()
		if left, armed, ok := n.list.Window(now); ok {
			out.Window = api.Window{Armed: true, LeftMS: left.Milliseconds(), ArmedAt: armed.Unix()}
		}
		for _, r := range n.list.Rows(now) {
			row := api.EnrollRow{Decision: decisions[r.Decision], ID: r.ID, Key: r.Key.String(), Name: r.Name,
				Platform: r.Platform, Version: r.Version,
				Endpoint: r.Endpoint, Source: r.Source.String(), AgeMS: r.Age.Milliseconds(),
				HeardMS: r.Heard.Milliseconds(), Attempts: uint64(r.Attempts),
				AddressDiffers: r.EndpointDiffers, KeyConflict: r.ConflictRow || r.ConflictMember,
				KeyRejected: r.KeyRejected}
			if r.NameOf != "" {
				row.NameOf = &api.NameClash{ID: r.NameOf}
				if !r.NameHeard.IsZero() {
					ms := now.Sub(r.NameHeard).Milliseconds()
					row.NameOf.HeardMS = &ms
				}
			}
			if r.Decision == enroll.ApprovedAuto && !r.ArmedAt.IsZero() {
				row.ArmedAt = r.ArmedAt.Unix()
			}
			out.Rows = append(out.Rows, row)
		}
	})
	return out, errors.Join(err, elsewhere)
}

var decisions = map[enroll.Decision]string{
	enroll.Waiting: api.DecisionWaiting, enroll.ApprovedManually: api.DecisionApproved,
	enroll.ApprovedAuto: api.DecisionAuto, enroll.RejectedByHand: api.DecisionRejected,
}

func (n *Node) enrollChange(ctx context.Context, p api.Peer, c wire.EnrollControl) (api.Done, error) {
	done := api.Done{V: api.DocumentVersion}
	if c.Op == wire.ControlApprove {
		if err := n.settled(ctx); err != nil {
			return done, err
		}
	}
	var refused error
	if err := n.ask(ctx, func(time.Time) { refused = n.admits(c.Op) }); err != nil || refused != nil {
		return done, errors.Join(err, refused)
	}
	var err error
	var rows []candidate
	var b *body
	switch c.Op {
	case wire.ControlApprove:
		id, key, _ := wire.ControlMember(c.Argument)
		if rev, revoked := n.view.Load().Revoked(key); revoked { // its row may still say approved
			return done, wire.NewError(wire.CodeRefusedByRule,
				fmt.Sprintf("the key of %s was revoked at revision %d and cannot join again", wire.Printable(id), rev),
				"To join again, stop that machine's node and run there: pace-node --reset-identity")
		}
		err = n.ask(ctx, func(now time.Time) {
			if refused = n.admits(c.Op); refused != nil {
				return
			}
			var row enroll.RowID
			if row, refused = n.list.Approve(now, id, key); refused == nil {
				rows, b = n.rowsOf(now, row), n.body
			}
			n.listChanged(now)
		})
		if err = errors.Join(err, refused); err != nil {
			return done, refuse(err)
		}
		if _, done.Revision, err = n.admitRows(ctx, b, rows, false); err != nil {
			return done, err
		}
		done.Said = fmt.Sprintf("%s has joined.", n.nameOf(id))
	case wire.ControlReject:
		id, raw, hasKey, _ := wire.ControlTarget(c.Argument)
		var key *identity.PublicKey
		if hasKey {
			k := identity.PublicKey(raw)
			key = &k
		}
		var rejected []enroll.RowID
		name := id
		err = n.ask(ctx, func(now time.Time) {
			if refused = n.admits(c.Op); refused != nil {
				return
			}
			b = n.body
			rejected, refused = n.list.Reject(now, id, key)
			for _, row := range n.rowsOf(now, rejected...) {
				name = api.Word(cmp.Or(row.Name, id))
			}
			n.listChanged(now)
		})
		if err = errors.Join(err, refused); err != nil {
			return done, refuse(err)
		}
		for _, row := range rejected {
			n.tell(row, func(w *waiter) wire.EnrollAnswer {
				return n.answer(b, wire.OutcomeRejected, row.ID, row.Key, w.nonce, [32]byte{}, false, nil)
			}, true)
			n.audit(ctx, "reject", row.ID, row.Key.String(), n.actor(p))
		}
		done.Said = fmt.Sprintf("%s is rejected. It can ask again in an hour.", name)
	case wire.ControlClear:
		cleared := 0
		err = n.ask(ctx, func(now time.Time) {
			for _, all := range n.waiters {
				for _, w := range all {
					w.end(nil)
				}
			}
			cleared = n.list.Clear(now)
			n.listChanged(now)
		})
		done.Said = plural(cleared, "join request was", "join requests were") +
			" cleared. Machines that are still running will ask again."
	case wire.ControlWindow:
		done.Said, done.Revision, err = n.arm(ctx, p, c)
	case wire.ControlWindowOff:
		err = n.ask(ctx, func(now time.Time) { n.list.Off(now); n.listChanged(now) })
		n.audit(ctx, "window", "", "off", n.actor(p))
		done.Said = "Auto-approve is off."
	default:
		return done, wire.NewError(wire.CodeUnknownVerb, "unknown operation on join requests", "")
	}
	return done, err
}

// admits returns why this machine cannot decide on join requests now, or nil. Event loop only.
// Call it again in the step that changes the list, because leadership may have moved.
func (n *Node) admits(op wire.ControlOp) error {
	if own := n.form.Own(); own.Mode == formation.Pending {
		return wire.NewError(wire.CodeRefusedByRule, "this machine is waiting to join another fleet, so it cannot "+
			"approve machines", "Run this on that fleet's leader, at "+own.Target.Endpoint)
	}
	if n.body == nil || !n.isLeader() {
		return n.notLeading("Only the leader has the join requests. Run this on a voter.")
	}
	if d := n.view.Load().Dissolving(); d != nil && (op == wire.ControlApprove || op == wire.ControlWindow) {
		return wire.NewError(wire.CodeRefusedByRule, "this fleet is merging into the fleet "+api.Word(d.Survivor)+
			", so it cannot approve machines", "Run this on that fleet's leader, at "+api.Word(d.LeaderEndpoint))
	}
	return nil
}

// settlePoll is how often settled checks.
const settlePoll = 100 * time.Millisecond

// settled waits a few seconds at most, until a new node has looked for other fleets.
// An earlier approval could split machines that started together into two fleets.
func (n *Node) settled(ctx context.Context) error {
	poll := time.NewTicker(settlePoll)
	defer poll.Stop()
	for {
		settling := false
		if err := n.ask(ctx, func(now time.Time) { settling = n.form.Settling(now) }); err != nil || !settling {
			return err
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			return wire.NewError(wire.CodeBusy, "this machine has just started and is still looking for a fleet; "+
				"nothing was approved", "Try again in a few seconds.")
		case <-n.quit:
			return errStopping
		}
	}
}

// arm starts auto-approval. It first marks the fleet as established.
func (n *Node) arm(ctx context.Context, p api.Peer,
	c wire.EnrollControl) (said string, revision uint64, err error) {
	seconds, _ := wire.WindowSeconds(c.Argument)
	d, err := enroll.WindowOf(seconds)
	if err != nil {
		return "", 0, wire.NewError(wire.CodeRefusedByRule, err.Error(), "For example: pacectl approve --all-for=15m")
	}
	res, err := n.propose(ctx, fleet.MarkEstablished("window of "+d.String(), n.actor(p), time.Now().Unix()))
	if err != nil {
		return "", 0, err
	}
	var rows []candidate
	var b *body
	var refused error
	err = n.ask(ctx, func(now time.Time) {
		if refused = n.admits(c.Op); refused != nil {
			return
		}
		var ids []enroll.RowID
		if ids, refused = n.list.Arm(now, d); refused == nil {
			rows, b = n.rowsOf(now, ids...), n.body
		}
		n.listChanged(now)
	})
	if err = errors.Join(err, refused); err != nil {
		return "", res.Revision, refuse(err)
	}
	n.log.Warn("Auto-approving joins for "+api.Span(d)+". To stop, run: pacectl approve --all-for=off",
		"event", "auto-approve", "for", d)
	admitted, last, err := n.admitRows(ctx, b, rows, true)
	return fmt.Sprintf("Joins are auto-approved for %s. %s.", api.Span(d),
		plural(admitted, "waiting machine has joined", "waiting machines have joined")), max(res.Revision, last), err
}

func (n *Node) rowsOf(now time.Time, ids ...enroll.RowID) []candidate {
	var out []candidate
	for _, r := range n.list.Rows(now) {
		for _, id := range ids {
			if r.RowID() == id {
				out = append(out, candidate{r, n.formats[id]})
			}
		}
	}
	return out
}

// audit records an action in the background. The action does not depend on the record.
func (n *Node) audit(_ context.Context, what, subject, detail, by string) {
	n.effect(func(ctx context.Context) {
		if _, err := n.propose(ctx, fleet.Audit(what, subject, detail, by, time.Now().Unix())); err != nil {
			n.log.Warn("Cannot record an action. It will be missing from pacectl log", "what", what,
				"error", err.Error())
		}
	})
}

// refuse turns an error of the waiting list into a wire.Error.
func refuse(err error) error {
	var e *wire.Error
	if err == nil || errors.As(err, &e) || errors.Is(err, errStopping) {
		return err
	}
	return wire.NewError(wire.CodeRefusedByRule, err.Error(), "To see the join requests, run: pacectl approve --list")
}

func plural(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}
