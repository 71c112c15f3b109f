package local

// If a package's first install fails, the settings of that try may be stored only in part. Starting the service would
// then drop the others, such as the pin. So the advice is to finish the install.

import (
	"errors"
	"os"

	"pace-node/internal/machine/host"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/membership/invite"
)

// mustFinishInstall reports whether a failed install still matters. Somebody may have fixed its cause by hand.
func (m *Machine) mustFinishInstall(service host.State) bool {
	works := service.Running && !service.Disabled
	if service.Unfinished == nil || works {
		return false
	}

	record, _, err := m.readKey()
	if errors.Is(err, ErrSudo) { // This account cannot see whether the machine is a member.
		return service.Disabled && !service.Running
	}
	return !record.Established
}

// checkPinIsKept refuses to enable a service that would ask any fleet, if a failed install had a pin or an invite.
func (m *Machine) checkPinIsKept(service host.State) error {
	if !m.mustFinishInstall(service) || !service.Unfinished.HadPin {
		return nil
	}

	hasPin := m.Config.FleetID != "" || m.Config.Flags["fleet-id"] != nil // The flag may say "none".
	if hasPin || m.hasInvite() {
		return nil
	}
	return host.WithFix(nil, "the package's failed install had a pin or an invite, and this command has neither",
		"Nothing was changed, because this machine could join any fleet. "+service.Unfinished.Advice())
}

// hasInvite reports whether the node will have an invite after this install.
func (m *Machine) hasInvite() bool {
	if m.Config.Join != "" || os.Getenv("PACE_JOIN") != "" {
		return true
	}

	var stored *invite.Invite
	err := m.withState(func(statedir.Options) (err error) {
		stored, err = invite.Load(m.Config.StateDir)
		return err
	})
	return err == nil && stored != nil
}
