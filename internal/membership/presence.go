package membership

// This file says whether a member is online, and tells package lastseen when members come and go.

import (
	"errors"
	"net/netip"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/membership/lastseen"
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

// NoteOnline remembers where the member at the other end of a session connects from.
func (m *Manager) NoteOnline(s *transport.Session) {
	if member, isMember := m.View().ByKey(s.Peer()); isMember {
		m.Seen.Connected(member.Key, addressOf(s, member))
	}
}

// sameHost is the address of a node on this machine's own host. LastContact replaces it.
var sameHost = netip.IPv6Loopback().String()

// addressOf returns the address at the other end of a session. That is the member's own only if the member says so.
func addressOf(s *transport.Session, member fleet.Member) lastseen.Address {
	remote := s.RemoteAddr().Addr().Unmap()
	if remote.IsLoopback() || remote == s.LocalAddr().Addr().Unmap() {
		return lastseen.Address{Host: sameHost}
	}

	hello := s.Hello()
	host := remote.WithZone("").String()
	isOwn := host == hello.Local
	if hello.Local == "" { // The field is optional.
		isOwn = host == hostOf(hello.Endpoints.Fleet) || host == hostOf(member.Endpoints.Fleet)
	}
	return lastseen.Address{Host: remote.String(), BehindNAT: !isOwn}
}

// LocalHost returns wire.Hello.Local for a session.
func LocalHost(s *transport.Session) string {
	return s.LocalAddr().Addr().Unmap().WithZone("").String()
}

// NoteClosed remembers when a member's session ended. If the member has stopped answering, NoteClosed also closes
// raft's connections between the same two addresses, so that raft does not wait for them.
func (m *Manager) NoteClosed(s *transport.Session) {
	status := m.Status()
	if status.Replica != nil && errors.Is(s.Err(), transport.ErrUnresponsive) {
		if port := status.Replica.port.Load(); port != nil { // A learner has no port for raft.
			port.layer.Drop(s)
		}
	}

	// A machine that has left still answers the leader's calls. That does not count as being online in this fleet.
	member, isMember := m.View().ByKey(s.Peer())
	if !isMember || m.hasLeft(s) {
		return
	}
	if other := m.Hub.ByKey(member.Key); other != nil && other.HasHello() { // It is still online.
		if from := addressOf(other, member); from != m.Seen.Of(member.Key).Address {
			m.Seen.Connected(member.Key, from)
		}
		return
	}

	// Without a leader, this machine may be the one that is cut off. A voter that goes may be the leader, restarting.
	left := status.Leads() || (status.Leader.ID != "" && member.Role == fleet.RoleLearner)
	m.Seen.Disconnected(member.Key, left)
}

// Era returns the fleet and the recovery for which absences are counted.
func (status *Status) Era() lastseen.Era {
	return lastseen.Era{Fleet: status.FleetID, Epoch: status.Fleet.Epoch()}
}

// countsAbsence reports whether this machine is a voter that has a leader.
func (status *Status) countsAbsence() bool {
	return status.Mode != formation.Learner && status.HasLeader()
}

// LastContact returns the last contact with a member. For a member that is online, that is now.
func (m *Manager) LastContact(member fleet.Member) lastseen.Contact {
	contact := m.Seen.Of(member.Key).Contact
	if m.Online(member) {
		contact = lastseen.Contact{At: time.Now(), Clock: m.Seen.Clock(), Address: contact.Address}
	}

	// Say alder showed ::1 as its own address. An operator who used that would reach the workstation, and not alder.
	if member.ID == m.Env.ID || contact.Host == sameHost {
		self, _ := m.Status().Self()
		contact.Address = lastseen.Address{Host: hostOf(self.Endpoints.Fleet)}
	}
	return contact
}

// LastSeen returns when a member was last online, or zero if that is unknown.
func (m *Manager) LastSeen(member fleet.Member) time.Time { return m.LastContact(member).At }

// LastOnline is LastSeen, but if that is unknown, it returns when the voters began to miss the member.
func (m *Manager) LastOnline(member fleet.Member) time.Time {
	if seen := m.LastSeen(member); !seen.IsZero() {
		return seen
	}
	return time.Now().Add(-m.Absence(member))
}

// Absence returns for how long no voter has seen a member. Time without a leader does not count.
func (m *Manager) Absence(member fleet.Member) time.Duration {
	clock := m.Seen.Clock()
	return max(clock-m.LastContact(member).Clock, 0)
}

// IsAway reports whether a member is known to be offline, so that a new leader need not wait for it to connect.
func (m *Manager) IsAway(member fleet.Member) bool {
	return m.LastContact(member).Left || m.Absence(member) > lastseen.Lag
}
