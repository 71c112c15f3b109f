package membership

// This file says whether a member is online, and when it was last seen.

import (
	"errors"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/transport"
)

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

// NoteClosed remembers when a member's session ended. If the member has stopped answering, NoteClosed also closes
// raft's connections between the same two addresses, so that raft does not wait for them.
func (m *Manager) NoteClosed(s *transport.Session) {
	if replica := m.Status().Replica; replica != nil && errors.Is(s.Err(), transport.ErrUnresponsive) {
		if port := replica.port.Load(); port != nil { // A learner has no port for raft.
			port.layer.Drop(s)
		}
	}

	// A machine that has left still answers the leader's calls. That does not count as being online in this fleet.
	if m.hasLeft(s) {
		return
	}

	m.peers.mu.Lock()
	defer m.peers.mu.Unlock()
	if m.IsMember(s.Peer()) {
		m.peers.lastSeen[s.Peer()] = time.Now()
	}
}

// NoteSeen records that a member was online at a time, according to another voter or an earlier run of this node.
func (m *Manager) NoteSeen(key identity.PublicKey, at time.Time) {
	m.peers.mu.Lock()
	defer m.peers.mu.Unlock()
	if at.After(m.peers.lastSeen[key]) {
		m.peers.lastSeen[key] = at
	}
}

// LastSeen returns when a member was last online, or zero if that is unknown.
func (m *Manager) LastSeen(member fleet.Member) time.Time {
	if m.Online(member) {
		return time.Now()
	}

	m.peers.mu.Lock()
	defer m.peers.mu.Unlock()
	return m.peers.lastSeen[member.Key]
}
