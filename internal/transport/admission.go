package transport

import (
	"context"
	"math/rand/v2"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/util/async"
	"pace-node/internal/util/limit"
)

// Admission tells the hub which limits apply to a key that dials in. There are three levels:
//   - A member of the fleet gets the full quota of sessions, requests and bytes; see limits.go.
//   - A known non-member, whose join request is approved or still waiting, gets a small quota.
//   - Any other key is unknown. It gets the small quota too.
//     Its session also needs one of maxUnknown slots, and is closed when idle.
//
// The functions must be fast, and must not call the hub.
type Admission struct {
	Known  func(identity.PublicKey) bool // a member or a known non-member; if nil, every key is unknown
	Member func(identity.PublicKey) bool // nil means the same as Known
}

// handleInbound starts an inbound session, or hands over a tunnel for an ssh login.
// An unknown key waits for a free slot until ctx ends, because many new machines may connect at once.
func (h *Hub) handleInbound(ctx context.Context, conn keyConn) error {
	if conn.ConnectionState().NegotiatedProtocol == ProtocolTunnel {
		return h.acceptTunnel(ctx, conn)
	}

	session := h.newSession(conn)
	// Describe the session to h.unknown, the pool of slots. A full pool calls evict to make room for another session.
	// exempt tells the pool that the key has become known, so the session no longer needs its slot.
	session.slot = slot{
		source: limit.Source(session.remote.Addr()),
		evict:  func() { session.Close(refuseUnknownFull) },
		exempt: func() bool { return !session.isUnknown() },
	}

	for tries := 1; session.isUnknown(); tries++ {
		if h.unknown.add(&session.slot) {
			break
		}
		if !async.Sleep(ctx, slotBackoff.Jittered(tries, rand.Float64())) {
			// The session has not started, so nothing else will send the refusal or close the connection.
			session.mux.send(frame{kind: frameRefuse, data: refuseUnknownFull.payload()})
			session.Close(nil)
			session.mux.finish()
			return refuseUnknownFull
		}
	}
	return h.start(session)
}

// Recheck starts the idle checks for the sessions of keys that are no longer members. The first check comes after
// unknownIdleTimeout. Call Recheck after a member was removed.
func (h *Hub) Recheck() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.peers {
		for _, s := range p.sessions {
			s.scheduleIdleCheckLocked()
		}
	}
}

// scheduleIdleCheckLocked schedules checkIdle, if the peer is not a member. A member's session has no timer.
// The caller holds the hub's lock.
func (s *Session) scheduleIdleCheckLocked() {
	if s.idleCheck != nil || s.Err() != nil {
		return // A check is scheduled already, or the session has ended.
	}
	if s.nonMember() {
		s.idleCheck = time.AfterFunc(unknownIdleTimeout, s.checkIdle)
	}
}

// checkIdle closes the session of an unknown key if it is idle. It repeats until the peer is a member.
func (s *Session) checkIdle() {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()

	timeout := unknownIdleTimeout
	if s.serving > 0 { // The peer is waiting for an answer.
		timeout = unknownReplyTimeout
	}
	left := timeout - time.Since(s.lastActive)

	switch {
	case s.Err() != nil || !s.isUnknown():
		// The session needs no slot. Keep checking a known non-member, because its key can become unknown again.
		s.hub.unknown.remove(&s.slot)
		s.idleCheck = nil
		s.scheduleIdleCheckLocked()
	case s.lastActive.IsZero(): // The peer has not sent any request.
		s.Close(refuseFirstRequestLate)
	case left <= 0:
		s.Close(errIdle)
	default:
		// A key that has only now become unknown has no slot yet.
		if !s.hub.unknown.add(&s.slot) {
			s.Close(refuseUnknownFull)
			return
		}
		// Check again within unknownIdleTimeout, because that shorter timeout applies once the answer has been sent.
		s.idleCheck.Reset(min(left, unknownIdleTimeout))
	}
}
