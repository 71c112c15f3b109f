package membership

// This file finds, uses and closes the open sessions with members.

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/transport"
)

// CallTimeout limits a short request to another machine.
const CallTimeout = 10 * time.Second

// Reasons why a request cannot be sent to a member.
var (
	ErrOffline    = errors.New("it is offline")
	ErrCloned     = errors.New("two running machines use its key")
	ErrOtherFleet = errors.New("that machine is now in another fleet")
	errOtherEpoch = errors.New("that machine follows another recovery of this fleet; see pacectl status")
)

// IsMember reports whether the fleet's state holds the key.
func (m *Manager) IsMember(key identity.PublicKey) bool {
	_, ok := m.View().ByKey(key)
	return ok
}

// Online reports whether a member is this machine, or has a session with it.
// For the leader, a learner must also be following it; see followers.go.
func (m *Manager) Online(member fleet.Member) bool {
	session := m.Hub.ByKey(member.Key)
	return member.ID == m.Env.ID || (session != nil && !m.isNotFollowing(session))
}

// Follows reports whether another member is online, and its last Hello named this fleet and recovery.
func (m *Manager) Follows(member fleet.Member) bool {
	s := m.Hub.ByKey(member.Key)
	return s != nil && m.checkHello(s) == nil
}

// VoterSessions returns the open sessions with other voters.
func (m *Manager) VoterSessions() (sessions []*transport.Session) {
	for _, voter := range m.Status().OtherVoters() {
		if session := m.Hub.ByKey(voter.Key); session != nil {
			sessions = append(sessions, session)
		}
	}
	return sessions
}

// Session returns the open session with another member, or ErrOffline or ErrCloned.
func (m *Manager) Session(id string) (*transport.Session, error) {
	member, _ := m.View().Member(id)
	session := m.Hub.ByKey(member.Key)
	if session == nil || m.isNotFollowing(session) {
		return nil, ErrOffline
	}
	if session.Duplicate() {
		return nil, ErrCloned
	}
	return session, nil
}

// Clones returns the ids of the members whose key several running machines use.
func (m *Manager) Clones() map[string]bool {
	view := m.View()
	ids := map[string]bool{}
	for _, pair := range m.Hub.Duplicates() {
		if member, ok := view.ByKey(pair[0].Peer()); ok {
			ids[member.ID] = true
		}
	}
	return ids
}

// CallJSON sends request as JSON and decodes the reply, within CallTimeout. A refusal is a *wire.Error.
func CallJSON[Reply any](ctx context.Context, s *transport.Session, method wire.Method, request any) (Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()

	var reply Reply
	payload, err := json.Marshal(request)
	if err != nil {
		return reply, err
	}
	payload, err = transport.Call(ctx, s, method, payload)
	if err != nil {
		return reply, err
	}
	return wire.DecodeDocument[Reply](payload)
}

// closeSessions closes the sessions with members, and with other machines that know the fleet's secret.
// It runs during a change of fleet, while the Status still describes the old fleet.
// The sessions must end, because this machine has named its old fleet or recovery on them.
func (m *Manager) closeSessions() {
	for _, session := range m.Hub.Sessions() {
		if m.IsMember(session.Peer()) || m.KnowsFleetSecret(session) {
			session.Close(nil)
		}
	}
}
