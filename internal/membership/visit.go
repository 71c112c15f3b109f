package membership

// This file greets machines that may have missed a recovery, or may know of a newer one. Both sides send a Hello, which
// names the confirmation that its sender has saved.

import (
	"context"

	"pace-node/internal/format/identity"
	"pace-node/internal/transport"
)

// maxVisits limits the sessions that Visit leaves open. It has room for all former addresses.
const maxVisits = 16

// Greet exchanges a Hello with the machine that has the key, on the open session or else at one of the endpoints.
// Each machine then knows whether the other has a confirmation to show.
// If the Hello fails on an open session, Greet returns that session with the error, so that the caller can close it.
func (m *Manager) Greet(ctx context.Context, key identity.PublicKey, endpoints ...string) (*transport.Session, error) {
	session := m.Hub.ByKey(key)
	if session == nil {
		return m.Dial(ctx, key, endpoints)
	}

	err := m.Hello(ctx, session)
	if err != nil {
		session.Suspect() // Ping the other machine, and close the session if it does not respond.
	}
	return session, err
}

// Visit exchanges a Hello with a machine that claims to be in this fleet, but may be no member, such as a former voter.
// It ignores a failure, because the caller tries again later.
//
// m.Hub never closes a session that this machine has dialed, and whoever answers may show a new key each time. So
// Visit must limit those sessions itself. It closes a session with a stranger at once. Of the sessions with
// non-members that know the fleet's secret, it keeps the newest maxVisits.
func (m *Manager) Visit(ctx context.Context, key identity.PublicKey, endpoint string) {
	// IsMember alone is not enough: a machine that is behind may know a voter that its state does not have yet.
	dialedNonMember := func(s *transport.Session) bool {
		return !s.Inbound() && !m.IsMember(s.Peer()) && !m.Status().Replica.isVoter(s.Peer())
	}

	session, _ := m.Greet(ctx, key, endpoint)
	if session != nil && dialedNonMember(session) && !m.KnowsFleetSecret(session) {
		session.Close(nil)
	}

	var visits []*transport.Session // oldest first
	for _, open := range m.Hub.Sessions() {
		if dialedNonMember(open) {
			visits = append(visits, open)
		}
	}
	excess := max(len(visits)-maxVisits, 0)
	for _, old := range visits[:excess] {
		old.Close(nil)
	}
}
