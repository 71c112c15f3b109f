package transport

import (
	"context"
	"math/rand/v2"
	"time"

	"pace-node/internal/identity"
)

// Admission tells the hub which limits apply to a key. A key that is not a member is a guest, and gets a small
// quota. A guest that is not known either is a stranger: its session needs a slot, and is closed when idle.
// The functions must be fast, and must not call the hub.
type Admission struct {
	Known  func(identity.PublicKey) bool // a member, approved or on the waiting list; nil means no key
	Member func(identity.PublicKey) bool // nil means the same as Known
}

// admit starts an inbound session. A stranger waits for a slot, so that a crowd is served in turn.
func (h *Hub) admit(ctx context.Context, conn keyConn) error {
	s := h.newSession(conn, "")
	s.slot = slot{
		source: sourceOf(s.remote),
		evict:  func() { s.Close(refuseStrangersFull) },
		exempt: func() bool { return !s.stranger() },
	}
	for tries := 1; s.stranger() && !h.strangers.add(&s.slot); tries++ {
		if !sleep(ctx, admitBackoff.Delay(tries, rand.Float64())) {
			s.mux.send(frame{kind: frameRefuse, data: refuseStrangersFull.payload()})
			s.Close(nil)
			s.mux.finish()
			return refuseStrangersFull
		}
	}
	return h.start(s)
}

// Recheck applies the limits for guests to keys that are no longer members. Call it after a member was removed.
func (h *Hub) Recheck() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.peers {
		for _, s := range p.sessions {
			s.watchGuestLocked()
		}
	}
}

// watchGuestLocked schedules reviewGuest, if the peer is a guest. A member's session has no timer.
func (s *Session) watchGuestLocked() {
	if s.review == nil && s.Err() == nil && s.guest() {
		s.review = time.AfterFunc(strangerIdleTimeout, s.reviewGuest)
	}
}

// reviewGuest closes the session of an idle stranger. It repeats until the peer is a member.
func (s *Session) reviewGuest() {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()

	timeout := strangerIdleTimeout
	if s.serving > 0 {
		timeout = strangerReplyTimeout
	}
	left := timeout - time.Since(s.lastActive)

	switch {
	case s.Err() != nil || !s.stranger():
		s.hub.strangers.remove(&s.slot)
		s.review = nil
		s.watchGuestLocked()
	case s.lastActive.IsZero():
		s.Close(refuseFirstRequestLate)
	case left <= 0:
		s.Close(errIdle)
	case !s.hub.strangers.add(&s.slot): // It has no slot if it was known before.
		s.Close(refuseStrangersFull)
	default:
		s.review.Reset(min(left, strangerIdleTimeout))
	}
}
