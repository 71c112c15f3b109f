package leader

// This file answers the machines that ask to join. The sender keeps its stream open, and gets "still pending" from time
// to time, until the decision.

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"pace-node/internal/enrollment"
	"pace-node/internal/format/wire"
)

// stream is a join request whose sender waits for the decision.
type stream struct {
	remind chan wire.EnrollAnswer // "still pending", not yet signed
	end    chan ending
}

// ending says how a stream ends: with a signed outcome, with an error, or as noAnswer.
type ending struct {
	outcome wire.JoinState
	err     error
}

// noAnswer just closes a stream, as for an expired request.
var noAnswer = ending{}

// Request answers a join request. If the machine must wait, it blocks and also sends the later answers.
func (j *Joins) Request(ctx context.Context, r enrollment.Request, send func(wire.EnrollAnswer) error) error {
	later := &stream{remind: make(chan wire.EnrollAnswer, 1), end: make(chan ending, 1)}
	decision, err := j.submit(ctx, r, later)
	if err != nil {
		return err
	}
	if decision.Err != nil {
		return decision.Err
	}

	signAndSend := func(a wire.EnrollAnswer) error { return send(j.sign(r, a)) }
	first := j.carryOut(ctx, r, decision)
	// A request can have a row and still be finished, because carryOut may just have added the member.
	waits := decision.Waits && first.Outcome == wire.JoinPending
	if err := signAndSend(first); err != nil {
		return err
	}
	if !waits {
		return nil
	}
	return later.serve(ctx, signAndSend)
}

// submit passes requests to the list, one at a time. If the machine must wait, later gets the next answers.
func (j *Joins) submit(
	ctx context.Context, r enrollment.Request, later *stream,
) (decision enrollment.Result, err error) {
	select {
	case j.gate <- struct{}{}:
		defer func() { <-j.gate }()
	case <-ctx.Done():
		return decision, ctx.Err()
	}

	j.update(func(now time.Time) {
		decision = j.list.Decide(now, r, j.fleetState(now), j.manager.Env.Entropy)
		// A full list drops another request to make room. If none was dropped, Evicted is zero and has no streams.
		j.end(decision.Evicted, ending{err: enrollment.FullError()})
		if decision.Waits {
			j.streams[decision.Row] = append(j.streams[decision.Row], later)
			j.list.Opened(now, decision.Row)
			context.AfterFunc(ctx, func() { j.closed(decision.Row, later) })
		}
	})
	return decision, nil
}

// carryOut adds the member if the decision says so, and returns the first answer.
func (j *Joins) carryOut(ctx context.Context, r enrollment.Request, decision enrollment.Result) wire.EnrollAnswer {
	answer := wire.EnrollAnswer{Outcome: decision.Outcome}
	if decision.AddMember {
		by := byOperator
		if decision.Auto {
			by = byAutoApprove
		}

		answer.Outcome = wire.JoinApproved
		if err := j.addMember(ctx, r.Row(), by); err != nil {
			j.warnNotSaved(err)
			answer.Outcome = wire.JoinPending
		}
	}

	if answer.Outcome == wire.JoinPending {
		answer.Challenge = decision.Challenge
		answer.HasChallenge = true
	}
	return answer
}

// serve pushes the later answers, until the stream or ctx ends.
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

// closed forgets a stream whose request has ended.
func (j *Joins) closed(id enrollment.RowID, s *stream) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.list.Closed(time.Now(), id)
	j.streams[id] = slices.DeleteFunc(j.streams[id], func(other *stream) bool { return other == s })
	if len(j.streams[id]) == 0 {
		delete(j.streams, id)
	}
}

// end ends the streams of one request. The caller holds the lock.
func (j *Joins) end(id enrollment.RowID, e ending) {
	for _, s := range j.streams[id] {
		offer(s.end, e)
	}
}

// endAll ends the streams of all requests. The caller holds the lock.
func (j *Joins) endAll(e ending) {
	for id := range j.streams {
		j.end(id, e)
	}
}

// offer sends value, unless c is full.
func offer[T any](c chan<- T, value T) {
	select {
	case c <- value:
	default:
	}
}

// sign returns the signed answer to r. To an approval, it first adds the roster: the list of voters, the new member's
// own entry, and the fleet's secret.
func (j *Joins) sign(r enrollment.Request, a wire.EnrollAnswer) wire.EnrollAnswer {
	v := j.term.raft.View()
	if a.Outcome == wire.JoinApproved {
		roster := v.Roster(r.ID)
		roster.FleetSecret = j.term.fleetSecret

		// A new member treats the roster's confirmation as already carried out, and never obeys it. So include the
		// confirmation only if this leader has carried it out, which is when VoterToFollow is nil.
		// Say the leader alder has an order to follow birch, but does not follow birch yet. cedar joins alder now.
		// cedar gets no confirmation here. It fetches the confirmation later, and then follows birch too.
		if status := j.manager.Status(); status.VoterToFollow == nil {
			roster.Confirmation = status.Confirmation
		}
		a.Roster, _ = json.Marshal(roster) // It holds only strings and numbers.
	}

	a.Signer = j.manager.Env.Key.Public()
	a.Signature = j.manager.Env.Key.Sign(a.Message(r.Nonce, r.ID, r.Key, v.FleetID()))
	return a
}
