package local

// This file finds the fleet in which this machine's trusted signing keys count.

import (
	"cmp"
	"errors"
	"strings"

	"pace-node/internal/executor/trust"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/membership/invite"
	"pace-node/internal/util/display"
)

// BindKeys limits the keys that have no fleet yet to this machine's fleet, if the machine is in one for good.
func (m *Machine) BindKeys() error {
	record, _, _ := m.readKey() // If this account cannot read the state, the node binds the keys.
	if !record.Established {
		return nil
	}
	return m.withHome(func(home trust.Home) error { return home.BindKeys(record.FleetID) })
}

// FleetForKeys returns the fleet that this machine is in for good, or else the fleet of its invite.
// Without either, it returns "". It fails if this account cannot read the state.
func (m *Machine) FleetForKeys() (string, error) {
	record, _, err := m.readKey()
	if err != nil && !errors.Is(err, statedir.ErrEmpty) {
		return "", err
	}
	if record.Established {
		return record.FleetID, nil
	}

	var stored *invite.Invite
	err = m.withState(func(statedir.Options) (err error) {
		stored, err = invite.Load(m.Config.StateDir)
		return err
	})
	if err != nil || stored == nil {
		return "", nil // The node reports an invalid invite.
	}
	return stored.Fleet, nil
}

// TrustedKeysExcept names the keys that count in a fleet, without the one that has this fingerprint.
// It returns "" if there are none, or if this account cannot read them.
func (m *Machine) TrustedKeysExcept(fleetID, fingerprint string) string {
	keys, _ := trust.Locate(m.Config.StateDir).KeysFor(fleetID)
	var names []string
	for _, key := range keys {
		if key.Fingerprint() != fingerprint {
			names = append(names, display.Sentence(cmp.Or(key.Comment, "no name"))+" ("+key.Fingerprint()+")")
		}
	}
	return strings.Join(names, ", ")
}
