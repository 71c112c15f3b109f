package join

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet/membership"
	"pace-node/internal/identity"
	"pace-node/internal/join/enroll"
	"pace-node/internal/join/formation"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// request is this machine's join request to one fleet, over all attempts. Finder.mu guards it.
type request struct {
	fleetID string
	began   time.Time

	// The current attempt.
	serial     uint64
	cancel     context.CancelFunc
	joiner     *enroll.Joiner
	ownName    string
	leaderName string

	// The last signed answer.
	answered time.Time
	outcome  wire.Outcome
	signer   identity.PublicKey
}

// startRequest starts an attempt, in place of the one before.
func (f *Finder) startRequest(a formation.Action) {
	p, r := f.m.Now(), f.request
	var nonce [32]byte
	f.m.Entropy(nonce[:])
	if r != nil {
		r.cancel()
	}
	if r != nil && r.fleetID == a.Target.FleetID {
		r.joiner = r.joiner.Again(nonce, p.Endpoints.Fleet)
	} else {
		r = &request{fleetID: a.Target.FleetID, began: time.Now()}
		r.joiner = enroll.NewJoiner(r.fleetID, p.NodeID, p.Key, p.Endpoints.Fleet, nonce)
	}
	ctx, cancel := context.WithCancel(f.ctx)
	r.serial, r.cancel, r.ownName, r.leaderName = a.Request, cancel, p.Name, ""
	f.request = r
	try := attempt{f: f, request: r, serial: a.Request, target: a.Target, pin: f.formation.Pin()}
	f.tasks.Go(func() {
		defer cancel()
		f.m.Redirect(a.Target)
		err := try.run(ctx)
		_ = try.update(ctx, func() error {
			try.ended(err)
			return nil
		})
	})
}

// attempt is one connection on which a request is sent and answered.
type attempt struct {
	f       *Finder
	request *request
	serial  uint64
	target  *formation.Target
	pin     *formation.Pin
}

// update is Finder.update for an attempt that may have been cancelled.
func (a attempt) update(ctx context.Context, change func() error) error {
	err := context.Canceled
	a.f.update(func() {
		if ctx.Err() == nil {
			err = change()
		}
	})
	return err
}

// run sends the request, and reads answers until one is final.
func (a attempt) run(ctx context.Context) error {
	s, err := a.dial(ctx)
	if err != nil {
		return err
	}
	var outcome wire.Outcome
	defer func() {
		if outcome != wire.OutcomeApproved { // A new learner follows the fleet over this session.
			s.Close(nil)
		}
	}()
	payload, err := a.prepare(ctx, s)
	if err != nil {
		return err
	}
	answer, next, done, err := transport.Subscribe(ctx, s, wire.VerbEnroll, payload)
	if err != nil {
		return err
	}
	defer done()
	for ; err == nil; answer, err = next() {
		err = a.update(ctx, func() (err error) {
			outcome, err = a.takeAnswer(s, answer)
			return err
		})
		if err != nil || outcome != wire.OutcomePending {
			break
		}
	}
	return err
}

func (a attempt) dial(ctx context.Context) (s *transport.Session, err error) {
	// If an approval could not be saved, its session is still open. A second one would look like a clone.
	_ = a.update(ctx, func() error {
		if a.request.outcome == wire.OutcomeApproved {
			s = a.f.m.Hub.ByKey(a.request.signer)
		}
		return nil
	})
	if s != nil {
		s.Close(nil)
	}
	s, err = a.f.dial(ctx, a.target.Endpoint)
	if err != nil && a.target.Fallback != "" {
		return a.f.dial(ctx, a.target.Fallback)
	}
	return s, err
}

func (f *Finder) dial(ctx context.Context, endpoint string) (*transport.Session, error) {
	ctx, cancel := context.WithTimeout(ctx, formation.DialTimeout)
	defer cancel()
	return f.m.Hub.Dial(ctx, endpoint, nil)
}

// prepare verifies that the session's machine may speak for the fleet, and returns the signed request.
func (a attempt) prepare(ctx context.Context, s *transport.Session) (payload []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, membership.CallTimeout)
	defer cancel()
	m, addr := a.f.m, s.RemoteAddr().String()
	if a.pin != nil && !a.pin.HasKey(s.Peer()) {
		a.f.report(formation.Event{Kind: formation.EvKeyRefused, Request: a.serial, Endpoint: addr, From: s.Peer()})
		return nil, fmt.Errorf("%s has the key %s, which is not pinned", addr, s.Peer())
	}
	if err := m.Hello(ctx, s); err != nil {
		return nil, err
	}
	if !slices.Contains(a.target.Keys, s.Peer()) { // A redirect has led here.
		found, err := m.SummaryOf(ctx, s, formation.OriginBeacon)
		if err != nil {
			return nil, err
		}
		if found.FleetID != a.target.FleetID {
			a.f.report(formation.Event{Kind: formation.EvProven, Fleet: found})
			return nil, fmt.Errorf("%s belongs to a different fleet", addr)
		}
	}
	err = a.update(ctx, func() error {
		hello, _, _ := s.Hello()
		signed := a.request.joiner.Request(m.Key)
		a.request.leaderName, payload = hello.Name, signed.Append(nil)
		return nil
	})
	return payload, err
}

// takeAnswer verifies an answer, and tells formation.
func (a attempt) takeAnswer(s *transport.Session, payload []byte) (outcome wire.Outcome, err error) {
	f, r := a.f, a.request
	answer, err := wire.DecodeEnrollAnswer(payload)
	if err == nil {
		outcome, err = r.joiner.Answer(answer, s.Peer())
	}
	if err == nil && outcome == wire.OutcomeApproved {
		_, err = enroll.CheckRoster(answer.Roster, r.fleetID, f.m.ID, f.m.Key.Public())
	}
	if err != nil {
		f.step(formation.Event{Kind: formation.EvAnswerRefused, Request: a.serial, Err: err.Error()})
		return 0, err
	}
	if outcome == wire.OutcomePending && r.answered.IsZero() && f.stopInvite == nil {
		f.m.Log.Info("Waiting for approval. On "+api.Word(r.leaderName)+", run: pacectl approve",
			"event", "waiting", "key", f.m.Key.Public().String())
	}
	if outcome == wire.OutcomeApproved {
		f.m.NoteDialed(s)
	}
	r.answered, r.outcome, r.signer = time.Now(), outcome, answer.Signer
	f.clearJoinFailures()
	f.step(formation.Event{
		Kind: formation.EvAnswer, Request: a.serial, FleetID: r.fleetID,
		Outcome: outcome, From: answer.Signer, Roster: answer.Roster,
	})
	return outcome, nil
}

// ended tells formation why the attempt is over. err is nil after a final answer.
func (a attempt) ended(err error) {
	f := a.f
	e := formation.Event{Kind: formation.EvRequestEnded, Request: a.serial}
	if err != nil {
		f.noteJoinFailure(a.target.Endpoint, a.request.leaderName, err)
		e.Err, e.Full = err.Error(), api.HasCode(err, wire.CodeWaitingListFull, wire.CodeSourceFull)
	}
	if refusal, ok := errors.AsType[*wire.Error](err); ok && refusal.Code == wire.CodeNotLeader {
		e.Kind, e.Endpoint = formation.EvRedirect, refusal.Text
	}
	f.step(e)
}
