package membership

// This file remembers the machines that run as members, although the fleet does not list them.
// The fleet cannot tell a clone from its original. So if a clone leaves while the original is off, both are out.

import (
	"slices"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/transport"
)

const (
	// maxUnlisted limits how many such machines are kept.
	maxUnlisted = 16
	// unlistedExpiry is longer than the pause after which an unlisted learner connects again.
	unlistedExpiry = time.Minute
)

// UnlistedMachine acts as a member of this fleet, and knows the fleet's secret, but is no member.
type UnlistedMachine struct {
	Name, Address string // the name is not validated

	key     identity.PublicKey
	expires time.Time
}

// noteUnlisted looks at the first Hello of a session.
func (m *Manager) noteUnlisted(s *transport.Session, hello wire.Hello) {
	status := m.Status()
	// A machine without a state has no revision. It waits for approval after a recovery, so it knows that it is out.
	actsAsMember := hello.FleetID == status.FleetID && status.SameRecovery(hello) && hello.Revision > 0
	if !actsAsMember || m.IsMember(s.Peer()) || !status.Proves(s.Peer(), hello.Proof) {
		return
	}

	machine := UnlistedMachine{Name: hello.Name, Address: s.RemoteAddr().Addr().String(), key: s.Peer()}
	machine.expires = time.Now().Add(unlistedExpiry)
	if hello.Votes { // A voter gives up its role at once, and is silent until it may ask to join.
		machine.expires = machine.expires.Add(formation.RejectionFor)
	}

	cache := &m.peers
	cache.mu.Lock()
	defer cache.mu.Unlock()
	if i := slices.IndexFunc(cache.unlisted, func(old UnlistedMachine) bool { return old.key == machine.key }); i >= 0 {
		cache.unlisted[i] = machine
	} else if len(cache.unlisted) < maxUnlisted {
		cache.unlisted = append(cache.unlisted, machine)
	}
}

// Unlisted returns the machines that have lately acted as members, but are none. It leaves out removed machines.
func (m *Manager) Unlisted() []UnlistedMachine {
	view := m.View()
	cache := &m.peers
	cache.mu.Lock()
	defer cache.mu.Unlock()

	cache.unlisted = slices.DeleteFunc(cache.unlisted, func(machine UnlistedMachine) bool {
		_, isMember := view.ByKey(machine.key)
		_, revoked := view.Revoked(machine.key)
		return isMember || revoked || time.Now().After(machine.expires)
	})
	return slices.Clone(cache.unlisted)
}
