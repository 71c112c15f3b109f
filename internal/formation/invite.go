package formation

import "cmp"

// Pin returns the pin in force: the configured one, else that of an invite, else nil. Callers must not change it.
func (m *Machine) Pin() *Pin { return m.pin }

// pinnedByInvite reports whether the pin in force comes from an invite.
func (m *Machine) pinnedByInvite() bool { return m.pin != m.configuredPin }

// Invite sets the pin and seed (host:port, may be empty) of an invite, from the next Step on. A nil pin ends the
// invite. An invite never widens a configured pin. approved ends any backoff from that fleet.
func (m *Machine) Invite(pin *Pin, seed string, approved bool) {
	m.pin = cmp.Or(m.configuredPin, pin)
	m.given[OriginSeed] = m.configuredSeeds
	if seed != "" {
		m.given[OriginSeed] = append([]string{seed}, m.configuredSeeds...)
	}
	m.reseed()
	if approved {
		delete(m.rejections, pin.Cluster)
		delete(m.abandoned, pin.Cluster)
	}
}
