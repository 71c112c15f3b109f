package local

// If a package's first install fails, the settings of that try may be stored only in part. Starting the service would
// then drop the others, such as the pin. So the advice is to finish the install.

import (
	"errors"
	"os"
	"path/filepath"

	"pace-node/internal/machine/host"
)

// mustFinishInstall reports whether a failed install still matters. Somebody may have fixed its cause by hand.
func (m *Machine) mustFinishInstall(service host.State) bool {
	works := service.Running && !service.Disabled
	if service.Unfinished == nil || works {
		return false
	}

	record, _, err := m.readKey()
	if errors.Is(err, ErrSudo) { // This account cannot see whether the machine is a member.
		return !service.Running && (service.Disabled || service.Unfinished.HadPin)
	}
	return !record.Established
}

// checkPinIsKept refuses to enable a service that would ask any fleet, if a failed install had a pin or an invite.
func (m *Machine) checkPinIsKept(service host.State) error {
	if !m.mustFinishInstall(service) || !service.Unfinished.HadPin {
		return nil
	}

	if m.hasPin() || m.hasInvite() {
		return nil
	}
	return host.NewError("the package's failed install had a pin or an invite, and this command has neither",
		"Nothing was changed, because this machine could join any fleet. "+service.Unfinished.Advice())
}

// CheckPinBeforeStart refuses to start a node that would ask any fleet, if a failed install had a pin or an invite.
// That install has left the service disabled, but a person or a tool such as Ansible may enable it anyway.
// A member always starts, because it asks no other fleet.
func (m *Machine) CheckPinBeforeStart() error {
	keeper, keepsPins := m.host.(host.PinKeeper)
	isService := filepath.Clean(m.Config.StateDir) == m.host.StateDir() // The package's unit allows no other directory.
	if !keepsPins || !isService {
		return nil
	}
	install := keeper.InstallAwaitingPin()
	if install == nil || m.hasPin() || m.hasInvite() {
		return nil
	}

	// An unreadable record counts as no member, so the start is refused.
	if record, _, _ := m.readKey(); record.Established {
		return nil
	}
	return host.NewError("cannot start without the pin or the invite of the package's failed install, "+
		"because this machine could join any fleet", install.Advice())
}

// hasPin reports whether the settings pin a fleet. The flag --fleet-id=none counts too, as the choice to do without.
func (m *Machine) hasPin() bool { return m.Config.FleetID != "" || m.Config.Flags["fleet-id"] != nil }

// hasInvite reports whether the node will have an invite when it starts.
func (m *Machine) hasInvite() bool {
	return m.isGivenInvite() || m.storedInvite() != nil
}

// isGivenInvite reports whether this command, or the settings, have an invite.
func (m *Machine) isGivenInvite() bool { return m.Config.Join != "" || os.Getenv("PACE_JOIN") != "" }
