package recovery

// This file fetches the confirmations that other machines offer.
//
// Two nodes introduce themselves on a session with a Hello, which names the confirmation that its sender has saved. If
// that differs from the receiver's own, it is an offer, and the receiver fetches it over the same session. So it does
// not matter which of the two has dialed.

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"pace-node/internal/format/wire"
	"pace-node/internal/membership"
	"pace-node/internal/transport"
	"pace-node/internal/util/async"
	"pace-node/internal/util/display"
	"pace-node/internal/util/limit"
)

// maxFetches is how many confirmations are fetched at once. Each comes with a signer list of up to 2 MiB.
const maxFetches = 4

// offerQueue has the sessions whose Hello needs an action. It is safe for concurrent use.
type offerQueue struct {
	added async.Signal // fires when a session is added to fresh

	mu       sync.Mutex
	sessions map[*transport.Session]async.Signal // a signal fires when another Hello arrives on its session
	fresh    []*transport.Session                // the sessions that no goroutine handles yet
}

func newOfferQueue() *offerQueue {
	return &offerQueue{added: make(async.Signal, 1), sessions: map[*transport.Session]async.Signal{}}
}

// add queues a session. If the session is queued already, add fires its signal.
func (q *offerQueue) add(session *transport.Session) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if again, queued := q.sessions[session]; queued {
		again.Send()
		return
	}
	q.sessions[session] = make(async.Signal, 1)
	q.fresh = append(q.fresh, session)
	q.added.Send()
}

// startFresh calls start for each session that no goroutine handles yet. start must not block.
func (q *offerQueue) startFresh(start func(session *transport.Session, again async.Signal)) {
	q.mu.Lock()
	defer q.mu.Unlock()

	for _, session := range q.fresh {
		start(session, q.sessions[session])
	}
	q.fresh = nil
}

// finish removes a session, and reports whether it did. It keeps the session if another Hello has arrived meanwhile.
func (q *offerQueue) finish(session *transport.Session) bool {
	q.mu.Lock()
	defer q.mu.Unlock()

	if len(q.sessions[session]) > 0 {
		return false
	}
	delete(q.sessions, session)
	return true
}

// Greeted is called after each Hello. It never blocks.
func (s *Service) Greeted(session *transport.Session) {
	if s.offersAnother(session) || s.isFormerVoter(session) {
		s.offers.add(session)
	}
}

// offersAnother reports whether the peer has a confirmation that is not this machine's. It may be an older one.
// Only machines that know the fleet's secret count, so a stolen signing key is of no use without a member's disk.
func (s *Service) offersAnother(session *transport.Session) bool {
	hello := session.Hello()
	if hello.Confirmation == "" || hello.Confirmation == s.manager.Status().ConfirmationDigest() {
		return false
	}
	return s.manager.KnowsFleetSecret(session)
}

// isFormerVoter reports whether this machine leads, and the peer is a non-member that still acts as a voter of this
// fleet. The peer's state does not come from the same recovery as this machine's state. For example, cedar joined and
// became a voter after a backup, and this machine was then restored from that backup.
//
// The caller must save the peer's address, because the fleet's state lacks it, and a non-member's session soon ends.
func (s *Service) isFormerVoter(session *transport.Session) bool {
	status := s.manager.Status()
	hello := session.Hello()
	if !status.Leads() || !hello.Votes || status.SameRecovery(hello) {
		return false
	}
	return !s.manager.IsMember(session.Peer()) && s.manager.KnowsFleetSecret(session)
}

// fetchOffers fetches the confirmations that other machines have named. Each session has its own goroutine, so that a
// machine that never answers holds up no other.
func (s *Service) fetchOffers(ctx context.Context) {
	var handlers sync.WaitGroup
	defer handlers.Wait()

	for s.offers.added.Wait(ctx, nil) {
		s.offers.startFresh(func(session *transport.Session, again async.Signal) {
			handlers.Go(func() { s.handleOffers(ctx, session, again) })
		})
	}
}

// handleOffers acts on a session's Hello, and on each that arrives meanwhile.
// It retries after a transient failure, such as a full disk, because a session may never carry another Hello.
func (s *Service) handleOffers(ctx context.Context, session *transport.Session, again async.Signal) {
	for {
		if hello := session.Hello(); s.isFormerVoter(session) {
			s.manager.AddFormerAddresses([]string{hello.Endpoints.Fleet})
		}

		transient := s.fetchOffer(ctx, session)
		mustRetry := transient && session.Err() == nil
		if !mustRetry && s.offers.finish(session) {
			return
		}
		if !again.Wait(ctx, time.After(offerPause)) {
			return
		}
	}
}

// fetchOffer fetches the confirmation that the session's Hello has named, and saves it if it is acceptable.
// It reports whether it has failed in a way that a retry may fix.
func (s *Service) fetchOffer(ctx context.Context, session *transport.Session) (transient bool) {
	// Whoever knows the fleet's secret can use any number of keys. So each address gets only one of the maxFetches.
	unlock, err := s.sources.Take(ctx, limit.Source(session.RemoteAddr().Addr()))
	if err != nil {
		return false
	}
	defer unlock()
	s.fetches <- struct{}{}
	defer func() { <-s.fetches }()

	if !s.offersAnother(session) { // An earlier fetch may have brought the same one.
		return false
	}
	info, err := s.askRecoveryInfo(ctx, session, wire.RecoveryInfoRequest{Signers: true})
	if err != nil {
		return true
	}

	// The sender may be the confirmed voter, so the address that has just worked is the best hint.
	hints := append([]string{session.Dialed()}, info.Endpoints...)
	if err = s.accept(ctx, info.Confirmation, info.Signers, hints); err == nil {
		return false
	}

	s.noteProblem(err)
	s.manager.Env.Log.Debug("Ignoring a confirmation", "event", "confirmation-refused",
		"from", session.Peer().String(), "reason", display.Sentence(err.Error()))
	_, final := errors.AsType[refusedError](err)
	return !final
}

func (s *Service) askRecoveryInfo(ctx context.Context, session *transport.Session,
	request wire.RecoveryInfoRequest) (wire.RecoveryInfo, error) {
	request.Proof = s.manager.Status().Proof()
	return membership.CallJSON[wire.RecoveryInfo](ctx, session, wire.MethodRecoveryInfo, request)
}

// reconsiderOffers looks at all offers again when this machine gets another signer list, or its restore ends.
//
// Say the restored voter dogwood refuses bob's confirmation, because it does not trust bob yet. It trusts him after the
// resume, but the session may never carry another Hello. dogwood would keep its older confirmation.
func (s *Service) reconsiderOffers(ctx context.Context) {
	last := s.manager.Status()
	for status := range s.manager.Watch(ctx) {
		if status.RestoredAt != last.RestoredAt || !slices.Equal(status.Fleet.Signers(), last.Fleet.Signers()) {
			for _, session := range s.sessionsWithFleetSecret() {
				s.Greeted(session)
			}
		}
		last = status
	}
}
