package leader

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/api/metrics"
	"pace-node/internal/fleet"
	"pace-node/internal/fleet/membership"
	"pace-node/internal/identity"
	"pace-node/internal/join/enroll"
	"pace-node/internal/limit"
	"pace-node/internal/wire"
)

// Joins holds the join requests of one term. Package enroll has the rules. It is safe for concurrent use.
type Joins struct {
	term *Term
	m    *membership.Manager
	turn chan struct{} // Strangers queue here, so that operators never wait behind a flood.

	// waiting is the set of keys that wait for a decision. The hub reads it under its own lock.
	waiting atomic.Pointer[map[identity.PublicKey]bool]

	mu      sync.Mutex
	list    *enroll.List
	streams map[enroll.RowID][]*stream
}

// stream is a join request whose sender waits for the decision.
type stream struct {
	remind chan wire.EnrollAnswer // "still pending", not yet signed
	end    chan ending
}

// ending ends a stream with an outcome, with an error, or with neither.
type ending struct {
	outcome wire.Outcome
	err     error
}

func newJoins(t *Term) *Joins {
	j := &Joins{term: t, m: t.m, turn: make(chan struct{}, 1), streams: map[enroll.RowID][]*stream{}}
	j.waiting.Store(new(map[identity.PublicKey]bool))
	j.list = enroll.NewList(enroll.ListConfig{
		Count:      func(counter enroll.Counter) { t.m.Metrics.Add(metrics.Enrollment[counter], 1) },
		Refused:    func(reason string) { t.m.Metrics.Add(metrics.EnrollmentRequestsRefused.With(reason), 1) },
		LoopbackOK: t.m.Settings.DiscoveryLoopback,
		PerSource:  func() int { return t.m.View().Number(fleet.SettingPerSource) },
	})
	return j
}

// Waits reports whether a key waits for a decision.
func (j *Joins) Waits(key identity.PublicKey) bool { return (*j.waiting.Load())[key] }

// update runs change with the lock held, then shows the list's new state.
func (j *Joins) update(change func(now time.Time)) {
	j.mu.Lock()
	defer j.mu.Unlock()
	now := time.Now()
	change(now)
	if j.term.ctx.Err() != nil || Redirect(j.m.Now()) != nil {
		j.list.Drop()
		j.endAll(cmp.Or(Redirect(j.m.Now()), wire.NewError(wire.CodeNotLeader, "", "")))
	}
	waiting := map[identity.PublicKey]bool{}
	if j.list.Waiting() > 0 {
		for _, row := range j.list.Rows(now) {
			waiting[row.Key] = waiting[row.Key] || row.Decision == enroll.Waiting
		}
	}
	j.waiting.Store(&waiting)

	board, count := j.m.Board, j.list.Waiting()
	left, _, open := j.list.AutoApprove(now)
	board.Set(count > 0, conditions.EnrollmentRequestsWaiting, api.Plural(count, "machine wants", "machines want")+" to join")
	board.Set(j.list.Full(), conditions.EnrollmentListFull,
		"The list of join requests is full, so requests from the busiest addresses are dropped")
	board.Set(open, conditions.EnrollmentWindowOpen,
		fmt.Sprintf("Every join request is auto-approved for another %d min", enroll.MinutesLeft(left)))
}

// Redirect returns where join requests must go instead of this machine, or nil if it takes them.
func Redirect(p *membership.Place) *wire.Error {
	const hint = "This machine does not accept join requests."
	switch merge := p.Fleet.Merging(); {
	case merge != nil:
		return wire.NewError(wire.CodeNotLeader, merge.LeaderEndpoint, hint)
	case p.Target != nil:
		return wire.NewError(wire.CodeNotLeader, p.Target.Endpoint, hint)
	case !p.Leads():
		return wire.NewError(wire.CodeNotLeader, p.Leader.Endpoint, hint)
	}
	return nil
}

// run makes the requests follow the clock and the fleet's state. A machine with an open stream does not ask again.
func (j *Joins) run(ctx context.Context) {
	defer j.update(func(time.Time) {}) // This redirects the open streams.
	before := j.m.View()
	for p := range j.m.Watch(ctx) {
		var approved []enroll.Row
		j.update(func(now time.Time) {
			j.tick(now)
			j.list.DropApprovals(func(r enroll.RowID) bool {
				return before.IsMember(r.ID, r.Key) && !p.Fleet.IsMember(r.ID, r.Key)
			})
			before = p.Fleet
			approved = j.review(now, p.Fleet)
		})
		if err := j.addMembers(ctx, approved, false); err != nil {
			j.warnNotSaved(err)
			limit.Sleep(ctx, time.Second)
		}
	}
}

func (j *Joins) tick(now time.Time) {
	expired, remind := j.list.Tick(now)
	for _, id := range expired {
		j.end(id, ending{})
	}
	for _, id := range remind {
		answer := wire.EnrollAnswer{Outcome: wire.OutcomePending}
		answer.Challenge, answer.HasChallenge = j.list.Challenge(id)
		for _, s := range j.streams[id] {
			offer(s.remind, answer)
		}
	}
}

// review answers machines that have become members, and returns those that were approved in advance meanwhile.
func (j *Joins) review(now time.Time, v *fleet.View) (approved []enroll.Row) {
	for _, id := range j.list.Review(now, j.facts(now)) {
		j.end(id, ending{outcome: wire.OutcomeApproved})
	}
	if j.list.Waiting() == 0 {
		return nil
	}
	for _, row := range j.list.Rows(now) {
		if row.Decision == enroll.Waiting && v.MayJoin(row.ID, row.Key, now.Unix()) {
			if _, err := j.list.Approve(now, row.ID, row.Key); err == nil {
				approved = append(approved, row)
			}
		}
	}
	return approved
}

func (j *Joins) facts(now time.Time) enroll.Facts {
	v := j.m.View()
	return enroll.Facts{
		FormatInUse: v.FormatInUse(), Revoked: v.Revoked, IsMember: v.IsMember,
		PreApproved: func(id string, key identity.PublicKey) bool { return v.MayJoin(id, key, now.Unix()) },
		MemberNamed: func(name string) (string, time.Time, bool) {
			for member := range v.Named(name) {
				return member.ID, j.m.LastSeen(member), true
			}
			return "", time.Time{}, false
		},
	}
}

// Request answers a join request. If the machine must wait, it blocks and also sends the later answers.
func (j *Joins) Request(ctx context.Context, r enroll.Request, send func(wire.EnrollAnswer) error) error {
	select {
	case j.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	var decision enroll.Result
	s := &stream{remind: make(chan wire.EnrollAnswer, 1), end: make(chan ending, 1)}
	j.update(func(now time.Time) {
		decision = j.list.Decide(now, r, j.facts(now), j.m.Entropy)
		j.end(decision.Evicted, ending{err: enroll.FullError()})
		if decision.Waits {
			j.streams[decision.Row] = append(j.streams[decision.Row], s)
			j.list.Opened(now, decision.Row)
			context.AfterFunc(ctx, func() { j.closed(decision.Row, s) })
		}
	})
	<-j.turn
	if decision.Err != nil {
		return decision.Err
	}
	first := wire.EnrollAnswer{Outcome: decision.Outcome}
	if decision.AddMember {
		row := enroll.Row{ID: r.ID, Key: r.Key, Endpoint: r.Endpoint, Source: r.Source,
			Name: r.Name, Platform: r.Platform, Version: r.Version, Format: r.Format}
		first.Outcome = wire.OutcomeApproved
		if err := j.addMember(ctx, row, decision.Auto); err != nil {
			j.warnNotSaved(err)
			first.Outcome = wire.OutcomePending
		}
	}
	if first.Outcome == wire.OutcomePending {
		first.Challenge, first.HasChallenge = decision.Challenge, decision.HasChallenge
	}
	signAndSend := func(a wire.EnrollAnswer) error { return send(j.sign(r, a)) }
	if err := signAndSend(first); err != nil || first.Outcome != wire.OutcomePending || !decision.Waits {
		return err
	}
	return s.serve(ctx, signAndSend)
}

func (s *stream) serve(ctx context.Context, push func(wire.EnrollAnswer) error) error {
	for {
		select {
		case answer := <-s.remind:
			if err := push(answer); err != nil {
				return err
			}
		case e := <-s.end:
			if e.outcome == 0 {
				return e.err
			}
			return push(wire.EnrollAnswer{Outcome: e.outcome})
		case <-ctx.Done():
			return nil
		}
	}
}

func (j *Joins) closed(id enroll.RowID, s *stream) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.list.Closed(time.Now(), id)
	j.streams[id] = slices.DeleteFunc(j.streams[id], func(other *stream) bool { return other == s })
	if len(j.streams[id]) == 0 {
		delete(j.streams, id)
	}
}

// end ends the streams of one request. The caller holds the lock.
func (j *Joins) end(id enroll.RowID, e ending) {
	for _, s := range j.streams[id] {
		offer(s.end, e)
	}
}

func (j *Joins) endAll(err error) {
	for id := range j.streams {
		j.end(id, ending{err: err})
	}
}

// Measure updates the metrics of join requests.
func (j *Joins) Measure(s *metrics.Snapshot) {
	j.update(func(time.Time) {
		s.Set(metrics.EnrollmentWaiting, float64(j.list.Waiting()))
	})
}

func offer[T any](c chan<- T, value T) {
	select {
	case c <- value:
	default:
	}
}

func (j *Joins) sign(r enroll.Request, a wire.EnrollAnswer) wire.EnrollAnswer {
	v := j.term.raft.View()
	if a.Outcome == wire.OutcomeApproved {
		roster := v.Roster(r.ID)
		roster.FleetSecret = j.term.fleetSecret
		a.Roster, _ = json.Marshal(roster) // It holds only strings and numbers.
	}
	a.Signer = j.m.Key.Public()
	a.Signature = j.m.Key.Sign(a.Message(r.Nonce, r.ID, r.Key, v.FleetID()))
	return a
}

// addMembers adds the machines at once, so that they share writes to the disk.
func (j *Joins) addMembers(ctx context.Context, rows []enroll.Row, auto bool) error {
	errs := make([]error, len(rows))
	var commits sync.WaitGroup
	for i, row := range rows {
		commits.Go(func() { errs[i] = j.addMember(ctx, row, auto) })
	}
	commits.Wait()
	return cmp.Or(errs...)
}

// addMember commits a new member, and only then tells it.
func (j *Joins) addMember(ctx context.Context, row enroll.Row, auto bool) (err error) {
	v := j.m.View()
	advance, _ := v.PreApproval(row.ID, row.Key)
	c := fleet.Approve(row.ID, row.Key, row.Name, row.Platform, row.Version,
		wire.Endpoints{Fleet: row.Endpoint, Raft: advance.Raft}, row.Format,
		j.m.Key.Public().String(), time.Now().Unix(), auto)
	c.Promote = advance.Promote
	// Try it first. Otherwise a full fleet would write a refusal to its log for each retry.
	if trial := v.Try(c); trial.Err != "" {
		err = api.Refuse(trial.Err, trial.Hint)
	} else {
		_, err = j.m.Propose(ctx, c)
	}
	if err != nil {
		j.update(func(now time.Time) { j.list.Failed(now, row.RowID()) })
		return err
	}
	j.update(func(time.Time) {
		j.list.Committed(auto)
		j.end(row.RowID(), ending{outcome: wire.OutcomeApproved})
	})
	how := "approved"
	if auto {
		how = "auto-approved"
	}
	j.m.Log.Info(api.Word(row.Name)+" at "+row.Source.String()+" was "+how, "event", "approved",
		"id", row.ID, "name", api.Word(row.Name), "key", row.Key.String(), "by-window", auto)
	return nil
}

func (j *Joins) warnNotSaved(err error) {
	j.m.Limited.Warn("admit", "Cannot save an approval. The machine has not joined yet",
		"error", api.Sentence(err.Error()))
}
