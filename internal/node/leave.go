package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/statedir"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

const (
	// leaveTimeout bounds the verb; what is not answered by then goes on by itself or was not begun.
	leaveTimeout = 30 * time.Second
	// askAgainEvery is the wait between two rounds over the voters, while none of them answers as the leader.
	askAgainEvery = time.Second
	// leaveAgainEvery is how often a machine that is leaving asks again after the verb has ended.
	leaveAgainEvery = 15 * time.Second
)

// localOp gives the operations of Cluster that are typed on the very machine that they are about. They are no matter of the
// leader's, and nobody else may ask them.
func (n *Node) localOp(op string) func(context.Context, wire.ClusterRequest) (wire.ClusterAnswer, error) {
	switch op {
	case "leave":
		return n.leave
	case "join":
		return n.invitee.join
	case "recover":
		return n.recoverFleet
	case "accept":
		return n.accept
	}
	return nil
}

// noAnswer is why nobody answered as the fleet's leader. sent says that a request may have arrived all the same.
type noAnswer struct {
	last error
	sent bool
}

func (e *noAnswer) Error() string {
	if e.last == nil {
		return "no voter of the fleet is known"
	}
	return e.last.Error()
}

func (e *noAnswer) Unwrap() error { return e.last }

// errOtherFleet: this machine is in another fleet than when the asking began.
var errOtherFleet = errors.New("this machine has joined another fleet in the meantime")

// fleetNow is the fleet that this machine serves in, empty while that changes.
func (n *Node) fleetNow() string {
	if b := n.serving.Load(); b != nil {
		return b.cluster
	}
	return ""
}

// askLeader asks the leader of the own fleet to change it, wherever it is: the one that is known first, then every voter,
// until one answers as the leader or ctx ends. A refusal is a *wire.Error, anything else a *noAnswer.
func (n *Node) askLeader(ctx context.Context, r wire.ClusterRequest) (wire.ClusterAnswer, error) {
	payload, err := json.Marshal(r)
	if err != nil {
		return wire.ClusterAnswer{}, err
	}
	none := &noAnswer{}
	in := n.fleetNow()
	for {
		if n.fleetNow() != in {
			return wire.ClusterAnswer{}, errOtherFleet
		}
		if n.isLeader() {
			ans, err := n.Cluster(ctx, api.Peer{Key: n.key.Public(), ID: n.id}, r)
			var refused *wire.Error
			if !errors.As(err, &refused) || refused.Code != wire.CodeNotLeader {
				return ans, err
			}
			none.last = errors.New("this machine handed over leadership, but the new leader does not answer")
		}
		for _, m := range n.askedVoters() {
			s, err := n.voterSession(ctx, m)
			if err == nil {
				err = n.ourWord(ctx, s)
			}
			if err != nil {
				none.last = err
				continue
			}
			call, cancel := context.WithTimeout(ctx, callTimeout)
			raw, err := transport.Call(call, s, wire.VerbCluster, payload)
			cancel()
			var refused *wire.Error
			switch {
			case err == nil:
				return wire.DecodeDocument[wire.ClusterAnswer](raw)
			case errors.As(err, &refused) && refused.Code != wire.CodeNotLeader && refused.Code != wire.CodeBusy:
				return wire.ClusterAnswer{}, refused
			case errors.As(err, &refused):
				none.last = errors.New("none of the reachable voters is the leader")
			default:
				none.last, none.sent = err, true
			}
		}
		select {
		case <-ctx.Done():
			return wire.ClusterAnswer{}, none
		case <-time.After(askAgainEvery):
		}
	}
}

// askedVoters are the other voters, the known leader first.
func (n *Node) askedVoters() []fleet.Member {
	var all []fleet.Member
	if b := n.serving.Load(); b != nil && b.learner != nil {
		all = b.learner.Voters()
	} else if v := n.view.Load(); v != nil {
		all = v.Voters()
	}
	all = slices.DeleteFunc(slices.Clone(all), func(m fleet.Member) bool { return m.ID == n.id })
	lead := n.leader().id
	slices.SortStableFunc(all, func(a, b fleet.Member) int {
		switch {
		case (a.ID == lead) == (b.ID == lead):
			return 0
		case a.ID == lead:
			return -1
		}
		return 1
	})
	return all
}

// leave takes this machine out of what it is in, at its operator's word.
func (n *Node) leave(ctx context.Context, r wire.ClusterRequest) (wire.ClusterAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	own, err := n.own(ctx)
	if err != nil {
		return wire.ClusterAnswer{}, err
	}
	invited := false
	if err := n.ask(ctx, func(time.Time) { invited = n.invitee.stop() }); err != nil {
		return wire.ClusterAnswer{}, err
	}
	switch {
	case own.Mode == formation.Solitary && invited:
		return wire.ClusterAnswer{Text: "This machine has discarded its invite."}, nil
	case own.Mode == formation.Pending:
		return n.giveUpAsk(ctx, own)
	case own.Mode == formation.Solitary:
		return wire.ClusterAnswer{}, wire.NewError(wire.CodeRefusedByRule,
			"this machine is alone, so there is no fleet to leave", "For details, run: pacectl status")
	case r.Force:
		return n.leaveAlone(ctx, own)
	}
	v := n.view.Load()
	if own.Mode == formation.Voter && v.Len() == 1 {
		return n.leaveAlone(ctx, own) // nobody is left behind, and nobody could be asked
	}
	if own.Mode == formation.Voter && v.CountRole(fleet.RoleVoter) == 1 {
		return wire.ClusterAnswer{}, wire.NewError(wire.CodeRefusedByRule, fmt.Sprintf("this machine is the last voter of its fleet, and %s on it", plural(v.Len()-1, "machine depends", "machines depend")),
			v.PromoteHint()+" (or leave the fleet without a voter: pacectl leave --force)")
	}
	if err := n.setLeaving(ctx, true); err != nil {
		return wire.ClusterAnswer{}, err
	}
	err = n.tryLeaving(ctx)
	var refused *wire.Error
	var none *noAnswer
	switch {
	case err == nil:
	case errors.As(err, &refused):
		return wire.ClusterAnswer{}, errors.Join(refused, n.setLeaving(context.WithoutCancel(ctx), false))
	case errors.As(err, &none) && !none.sent:
		if err := n.setLeaving(context.WithoutCancel(ctx), false); err != nil {
			return wire.ClusterAnswer{}, err
		}
		return wire.ClusterAnswer{}, wire.NewError(wire.CodeBusy,
			fmt.Sprintf("no voter answered within %s, so nothing was changed (%v)", leaveTimeout, none),
			"Start a voter, or leave without telling the fleet: pacectl leave --force")
	default:
		n.effect(n.goOnLeaving)
		return wire.ClusterAnswer{}, wire.NewError(wire.CodeBusy, fmt.Sprintf(
			"the fleet did not confirm within %s (%v); this machine keeps trying to leave", leaveTimeout, err),
			"To leave without waiting, run: pacectl leave --force")
	}
	if err := n.until(ctx, inMode(formation.Solitary)); err != nil {
		return wire.ClusterAnswer{}, err
	}
	return wire.ClusterAnswer{Text: "This machine has left the fleet " + own.Cluster +
		". Its key is not revoked. It will not ask to join that fleet for an hour."}, nil
}

// giveUpAsk ends the ask of a pending machine.
func (n *Node) giveUpAsk(ctx context.Context, own formation.Own) (wire.ClusterAnswer, error) {
	if !n.post(func(now time.Time) {
		if n.form.Own().Mode == formation.Pending {
			n.step(now, formation.Event{Kind: formation.EvGiveUpAsk})
		}
	}) {
		return wire.ClusterAnswer{}, errStopping
	}
	if err := n.until(ctx, func(o formation.Own) bool { return o.Mode != formation.Pending }); err != nil {
		return wire.ClusterAnswer{}, err
	}
	asked := ""
	if own.Target != nil {
		asked = " to the fleet " + own.Target.Cluster
	}
	return wire.ClusterAnswer{Text: "The join request" + asked +
		" is cancelled. This machine will not ask again for an hour."}, nil
}

// leaveAlone goes without the fleet's word, and says what it leaves there.
func (n *Node) leaveAlone(ctx context.Context, own formation.Own) (wire.ClusterAnswer, error) {
	v := n.view.Load()
	said := "This machine has left the fleet " + own.Cluster + "."
	voters, others := v.CountRole(fleet.RoleVoter), v.Len()-1
	switch {
	case own.Mode == formation.Voter && others == 0:
		said += " It was the only machine."
	case own.Mode == formation.Voter && voters == 1:
		said += fmt.Sprintf(" %s without a voter. On one of them, run: pacectl recover",
			plural(others, "machine is left", "machines are left"))
	case own.Mode == formation.Voter:
		said += fmt.Sprintf(" The fleet still counts it as one of %d voters. On another voter, run: "+
			"pacectl remove %s", voters, v.NameOf(n.id))
	default:
		said += " The fleet still lists it. On a voter, run: pacectl remove " + v.NameOf(n.id)
	}
	if !n.post(func(now time.Time) { n.left(now, n.body) }) {
		return wire.ClusterAnswer{}, errStopping
	}
	if err := n.until(ctx, inMode(formation.Solitary)); err != nil {
		return wire.ClusterAnswer{}, err
	}
	return wire.ClusterAnswer{Text: said}, nil
}

// tryLeaving asks the leader to remove this machine's own row, until it is gone. That it is no member any more is an answer
// too: an earlier one was lost. Whoever votes is taken out of consensus first, which takes some seconds.
func (n *Node) tryLeaving(ctx context.Context) error {
	leaves := n.fleetNow()
	for {
		votes := n.mayVote()
		_, err := n.askLeader(ctx, wire.ClusterRequest{Op: "leave", ID: n.id})
		var refused *wire.Error
		gone := errors.As(err, &refused) && refused.Code == wire.CodeNotMember
		if errors.Is(err, errOtherFleet) || n.fleetNow() != leaves {
			return nil // it is out already
		}
		if err != nil && !gone {
			return err
		}
		still := true
		if err := n.ask(ctx, func(now time.Time) {
			if gone || !votes {
				n.left(now, n.body)
			}
			own := n.form.Own()
			still = inFleet(own.Mode) && n.body != nil && !gone && votes
		}); err != nil || !still {
			return err
		}
		select {
		case <-ctx.Done():
			return &noAnswer{last: errors.New("this machine is still giving up its vote"), sent: true}
		case <-time.After(askAgainEvery):
		}
	}
}

// mayVote reports whether raft may hold this machine: what a learner's row says of anybody else is past.
func (n *Node) mayVote() bool {
	m, ok := n.view.Load().Member(n.id)
	return n.Mode() == formation.Voter || ok && m.Role != fleet.RoleLearner
}

// left begins the move out of the fleet, unless it is underway already: the log's entry and the leader's answer say the
// same.
func (n *Node) left(now time.Time, b *body) {
	own := n.form.Own()
	if b == nil || n.body != b || own.Mode != formation.Learner && own.Mode != formation.Voter {
		return
	}
	n.log.Info("Leaving the fleet "+shortID(b.cluster), "event", "leaving", "fleet", api.Word(b.cluster))
	n.step(now, formation.Event{Kind: formation.EvTrigger, Trigger: formation.Left})
}

// goOnLeaving finishes what a stop, a crash or a silent leader interrupted.
func (n *Node) goOnLeaving(ctx context.Context) {
	if !n.leavingOn.CompareAndSwap(false, true) {
		return
	}
	defer n.leavingOn.Store(false)
	for {
		try, cancel := context.WithTimeout(ctx, leaveTimeout)
		err := n.tryLeaving(try)
		cancel()
		var refused *wire.Error
		if errors.As(err, &refused) {
			n.log.Warn("The fleet refused the request to leave. This machine stays a member",
				"error", api.Sentence(refused.Text))
			if err := n.setLeaving(ctx, false); err != nil {
				n.log.Error("Cannot save this machine's membership. The last change may be lost at the next start",
					"error", err.Error())
			}
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(leaveAgainEvery):
		}
		still := false
		if n.ask(ctx, func(time.Time) { still = n.rec.Leaving }) != nil || !still {
			return
		}
	}
}

// setLeaving keeps, durably, whether this machine is on its way out.
func (n *Node) setLeaving(ctx context.Context, on bool) error {
	return n.saveRecord(ctx, func(rec *statedir.Record) { rec.Leaving = on })
}

// saveRecord writes a change of the record and waits until it is durable.
func (n *Node) saveRecord(ctx context.Context, change func(*statedir.Record)) error {
	done := make(chan error, 1)
	if err := n.ask(ctx, func(time.Time) {
		n.keepRecordThen(change, func(err error) { done <- err })
	}); err != nil {
		return err
	}
	select {
	case err := <-done:
		if err != nil {
			return wire.NewError(wire.CodeRefusedByRule, "cannot save this machine's membership: "+err.Error(),
				"Check the disk: df -h "+n.dir.Path())
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-n.loopDone:
		return errStopping
	}
}

// until waits until formation's record is as it is wished.
func (n *Node) until(ctx context.Context, as func(formation.Own) bool) error {
	done := make(chan struct{})
	if err := n.ask(ctx, func(time.Time) {
		if n.body != nil && as(n.form.Own()) {
			close(done)
			return
		}
		n.awaited = append(n.awaited, awaited{as, done})
	}); err != nil {
		return err
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-n.loopDone:
		return errStopping
	}
}

func inMode(m formation.Mode) func(formation.Own) bool {
	return func(o formation.Own) bool { return o.Mode == m }
}

// awaited is somebody who waits for a move.
type awaited struct {
	as   func(formation.Own) bool
	done chan struct{}
}

// tellAwaiting tells those whose move has come.
func (n *Node) tellAwaiting(own formation.Own) {
	n.awaited = slices.DeleteFunc(n.awaited, func(a awaited) bool {
		if a.as(own) {
			close(a.done)
			return true
		}
		return false
	})
}
