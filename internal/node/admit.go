package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/enroll"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/identity"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// waiter is one open Enroll stream of a row.
type waiter struct {
	row   enroll.RowID
	nonce [32]byte
	push  func(wire.EnrollAnswer) error

	once sync.Once
	done chan struct{}
	err  error
}

// end closes the stream, and sends err first if it is not nil.
func (w *waiter) end(err error) {
	w.once.Do(func() { w.err = err; close(w.done) })
}

// facts returns what the waiting list needs to decide on a request.
func (n *Node) facts(now time.Time) enroll.Facts {
	v, own := n.view.Load(), n.form.Own()
	f := enroll.Facts{
		Leads: n.body.leads() && (own.Mode == formation.Solitary || own.Mode == formation.Voter), LeaderEndpoint: n.leader().endpoint,
		FormatInUse: v.FormatInUse(), Revoked: v.Revoked, Holds: v.Holds,
		PreApproved: func(id string, key identity.PublicKey) bool { return v.MayJoin(id, key, now.Unix()) },
		MemberID:    func(id string) bool { _, ok := v.Member(id); return ok },
		MemberNamed: func(name string) (string, time.Time, bool) {
			for m := range v.Named(name) {
				return m.ID, n.heardOf(now, m), true
			}
			return "", time.Time{}, false
		},
	}
	switch own.Mode {
	case formation.Pending:
		f.Elsewhere = true
		if own.Target != nil {
			f.PendingAt = own.Target.Endpoint
		}
	case formation.Learner:
		f.Elsewhere, f.PendingAt = true, n.leader().endpoint
	}
	if d := v.Dissolving(); d != nil { // who came in now would be left behind
		f.Elsewhere, f.PendingAt = true, d.LeaderEndpoint
	}
	return f
}

// Enroll implements api.Backend. It answers a join request.
func (n *Node) Enroll(ctx context.Context, p api.Peer, r wire.EnrollRequest, push func(wire.EnrollAnswer) error) (wire.EnrollAnswer, func() error, error) {
	req := enroll.Request{EnrollRequest: r, Source: p.Addr.Addr(), SessionKey: p.Key}
	if s, ok := p.Session.(*transport.Session); ok {
		if h, _, said := s.Hello(); said {
			req.Name, req.Platform, req.Version, req.Format = h.Name, h.Platform, h.Version, h.Format
		}
	}
	var j enroll.Judgement
	var b *body
	w := &waiter{nonce: r.Nonce, push: push, done: make(chan struct{})}
	// Join requests enter the inbox one at a time. Anybody can send them, and the inbox outlasts a closed session.
	select {
	case n.joinTurn <- struct{}{}:
	case <-ctx.Done():
		return wire.EnrollAnswer{}, nil, ctx.Err()
	}
	err := n.ask(ctx, func(now time.Time) {
		b = n.body
		if b == nil {
			j.Err = n.notLeader("This machine is changing fleets. Try again in a few seconds.")
			return
		}
		j = n.list.Judge(now, req, n.facts(now), n.cfg.Entropy)
		if j.Row != (enroll.RowID{}) {
			n.formats[j.Row] = req.Format
		}
		for _, evicted := range n.waiters[j.Evicted] {
			evicted.end(enroll.FullError())
		}
		if j.Waits {
			w.row = j.Row
			n.waiters[j.Row] = append(n.waiters[j.Row], w)
			n.list.Opened(now, j.Row)
		}
		n.listChanged(now)
	})
	<-n.joinTurn
	if err != nil {
		n.unwait(w, true) // the loop may judge it yet
		return wire.EnrollAnswer{}, nil, err
	}
	switch {
	case j.Err != nil:
		return wire.EnrollAnswer{}, nil, j.Err
	case j.Admit:
		if _, err := n.admit(ctx, b, j.Row, r, req, j.Auto); err != nil {
			n.post(func(now time.Time) { n.list.Failed(now, j.Row); n.listChanged(now) })
			n.post(func(now time.Time) {
				n.noise.say(now, "Cannot save an approval. The machine has not joined yet", "id", api.Word(r.ID),
					"error", api.Sentence(err.Error()))
			})
			ans := n.answer(b, wire.OutcomePending, r.ID, r.Key, r.Nonce, j.Challenge, j.HasChallenge, nil)
			return ans, n.keepOpen(ctx, w, j.Waits), nil
		}
		n.post(func(time.Time) { n.list.Committed(j.Auto) })
		n.unwait(w, j.Waits)
		return n.approval(b, r.ID, r.Key, r.Nonce), nil, nil
	case j.Outcome == wire.OutcomeApproved:
		return n.approval(b, r.ID, r.Key, r.Nonce), nil, nil
	case j.Outcome == wire.OutcomePending:
		ans := n.answer(b, wire.OutcomePending, r.ID, r.Key, r.Nonce, j.Challenge, j.HasChallenge, nil)
		return ans, n.keepOpen(ctx, w, j.Waits), nil
	}
	return n.answer(b, j.Outcome, r.ID, r.Key, r.Nonce, [32]byte{}, false, nil), nil, nil
}

// keepOpen is how a stream waits for its row's decision.
func (n *Node) keepOpen(ctx context.Context, w *waiter, waits bool) func() error {
	if !waits {
		return nil
	}
	return func() error {
		defer n.unwait(w, true)
		select {
		case <-ctx.Done():
			return nil
		case <-w.done:
			return w.err
		}
	}
}

func (n *Node) unwait(w *waiter, waits bool) {
	if !waits {
		return
	}
	n.post(func(now time.Time) {
		all := n.waiters[w.row]
		for i, x := range all {
			if x == w {
				all = append(all[:i:i], all[i+1:]...)
				n.list.Closed(now, w.row)
				break
			}
		}
		if len(all) == 0 {
			delete(n.waiters, w.row)
		} else {
			n.waiters[w.row] = all
		}
	})
}

// admit commits a machine's admission; only then is it told.
func (n *Node) admit(ctx context.Context, b *body, row enroll.RowID, r wire.EnrollRequest, req enroll.Request, auto bool) (revision uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	e := wire.Endpoints{FC: r.Endpoint}
	awaited, _ := b.view().Awaited(row.ID, row.Key)
	if awaited.Seat {
		e.Raft = awaited.Raft
	}
	c := fleet.AdmitLearner(row.ID, row.Key, req.Name, req.Platform, req.Version, e, req.Format, n.key.Public().String(), time.Now().Unix(), auto)
	c.Seat = awaited.Seat
	// Try it first. Every log entry retries the pre-approved machines, so a full fleet would log refusals in a loop.
	if would := b.view().Try(c); would.Err != "" {
		return 0, wire.NewError(wire.CodeRefusedByRule, would.Err, would.Hint)
	}
	res, err := b.propose(ctx, c)
	if err != nil {
		return 0, err
	}
	how := "approved"
	if auto {
		how = "auto-approved"
	}
	n.log.Info(api.Word(req.Name)+" at "+req.Source.String()+" was "+how, "event", "approved",
		"id", row.ID, "name", api.Word(req.Name), "key", row.Key.String(), "from", req.Source.String(),
		"by-window", auto)
	return res.Revision, nil
}

// answer signs one outcome. It is called off the loop: a signature takes tens of microseconds.
func (n *Node) answer(b *body, outcome wire.Outcome, id string, key, nonce, challenge [32]byte, hasChallenge bool, roster []byte) wire.EnrollAnswer {
	a := wire.EnrollAnswer{Outcome: outcome, Roster: roster, Challenge: challenge, HasChallenge: hasChallenge, Signer: n.key.Public()}
	a.Signature = n.key.Sign(a.Message(nonce, id, key, b.cluster))
	return a
}

func (n *Node) approval(b *body, id string, key, nonce [32]byte) wire.EnrollAnswer {
	roster, err := json.Marshal(b.view().Roster(id))
	if err != nil {
		n.log.Error("Cannot encode the list of voters. New machines cannot finish joining. Please report this bug",
			"error", err.Error())
	}
	return n.answer(b, wire.OutcomeApproved, id, key, nonce, [32]byte{}, false, roster)
}

// candidate is a join request with its state format, which is enough to approve it without its stream.
type candidate struct {
	enroll.Row
	format int
}

func (c candidate) request() (wire.EnrollRequest, enroll.Request) {
	r := wire.EnrollRequest{ID: c.ID, Key: c.Key, Endpoint: c.Endpoint}
	return r, enroll.Request{EnrollRequest: r, Name: c.Name, Platform: c.Platform, Version: c.Version, Source: c.Source, Format: c.format}
}

// admitRows commits approved requests and notifies their machines. It returns the highest revision.
func (n *Node) admitRows(ctx context.Context, b *body, rows []candidate, auto bool) (done int, revision uint64, err error) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	// All at once: the log makes durable together what is proposed together.
	for _, row := range rows {
		wg.Go(func() {
			r, req := row.request()
			rev, aerr := n.admit(ctx, b, row.RowID(), r, req, auto)
			if aerr != nil {
				n.post(func(now time.Time) { n.list.Failed(now, row.RowID()); n.listChanged(now) })
			} else {
				n.post(func(time.Time) { n.list.Committed(auto) })
				n.tell(row.RowID(), func(w *waiter) wire.EnrollAnswer { return n.approval(b, row.ID, row.Key, w.nonce) }, true)
			}
			mu.Lock()
			defer mu.Unlock()
			if aerr != nil {
				err = errors.Join(err, aerr)
				return
			}
			done, revision = done+1, max(revision, rev)
		})
	}
	wg.Wait()
	return done, revision, err
}

// admitAwaited approves waiting machines that now have a pre-approval. They would not ask again by themselves.
func (n *Node) admitAwaited(now time.Time, v *fleet.View) {
	b := n.body
	if len(v.PreApprovals()) == 0 || !b.leads() {
		return
	}
	var ids []enroll.RowID
	for _, r := range n.list.Rows(now) {
		if v.MayJoin(r.ID, r.Key, now.Unix()) && r.Decision == enroll.Waiting {
			if id, err := n.list.Approve(now, r.ID, r.Key); err == nil {
				ids = append(ids, id)
			}
		}
	}
	if len(ids) == 0 {
		return
	}
	rows := n.rowsOf(now, ids...)
	n.listChanged(now)
	n.effect(func(ctx context.Context) {
		if _, _, err := n.admitRows(ctx, b, rows, false); err != nil {
			n.post(func(now time.Time) {
				n.noise.say(now, "Cannot save an approval. The machine has not joined yet",
					"error", api.Sentence(err.Error()))
			})
		}
	})
}

// tell pushes an answer to every open stream of a row, off the loop.
func (n *Node) tell(row enroll.RowID, make func(*waiter) wire.EnrollAnswer, last bool) {
	n.post(func(time.Time) {
		for _, w := range n.waiters[row] {
			n.effect(func(context.Context) {
				if err := w.push(make(w)); err != nil {
					w.end(nil)
				} else if last {
					w.end(nil)
				}
			})
		}
	})
}

// stopAdmitting ends auto-approval and redirects all waiting machines to the endpoint elsewhere.
func (n *Node) stopAdmitting(now time.Time, elsewhere string) {
	n.list.Drop()
	e := wire.NewError(wire.CodeNotLeader, elsewhere, "This machine no longer accepts join requests.")
	for _, all := range n.waiters {
		for _, w := range all {
			w.end(e)
		}
	}
	n.listChanged(now)
}

// tickList expires old join requests and repeats the answer to those that still wait.
func (n *Node) tickList(now time.Time) {
	expired, repeat := n.list.Tick(now)
	for _, row := range expired {
		for _, w := range n.waiters[row] {
			w.end(nil)
		}
	}
	b := n.body
	for _, row := range repeat {
		challenge, ok := n.list.Challenge(row)
		if b == nil {
			continue
		}
		for _, w := range n.waiters[row] {
			n.effect(func(context.Context) {
				if w.push(n.answer(b, wire.OutcomePending, row.ID, row.Key, w.nonce, challenge, ok, nil)) != nil {
					w.end(nil)
				}
			})
		}
	}
	if len(expired) > 0 {
		n.listChanged(now)
	}
}

// listChanged shows the list's state: its conditions, and which keys are bounded by it.
func (n *Node) listChanged(now time.Time) {
	rows := n.list.Rows(now)
	keys := make(map[identity.PublicKey]bool, len(rows))
	formats := make(map[enroll.RowID]int, len(rows))
	waiting := 0
	for _, r := range rows {
		formats[r.RowID()] = n.formats[r.RowID()]
		if r.Decision == enroll.Waiting {
			waiting++
			keys[r.Key] = true
		}
	}
	n.formats = formats
	n.rowKeys.Store(&keys)
	n.board.Set(waiting > 0, "enrollment-requests-waiting",
		plural(waiting, "machine wants", "machines want")+" to join")
	n.board.Set(n.list.Full(), "enrollment-list-full",
		"The list of join requests is full, so requests from the busiest addresses are dropped")
	left, _, open := n.list.Window(now)
	n.board.Set(open, "enrollment-window-open",
		fmt.Sprintf("Every join request is auto-approved for another %d min", enroll.MinutesLeft(left)))
}
