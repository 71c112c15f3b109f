package host

// UnfinishedInstall describes a package's first install that has failed.
type UnfinishedInstall struct {
	Command string // finishes the install; it has the placeholder SETTINGS
	HadPin  bool   // a try had a pin or an invite, which may not be stored
}

// Explanation says what is wrong, and how to fill in Command.
func (u UnfinishedInstall) Explanation() string {
	text := "The package's install is not finished. Repeat it with all your PACE_ variables in place of SETTINGS"
	if u.HadPin {
		text += ", including PACE_FLEET_ID or PACE_JOIN. That line is logged, so for an invite with several uses, " +
			"read: pacectl help docs/install/linux.md#if-the-install-fails"
	}
	return text
}

// Advice returns the explanation with the command.
func (u UnfinishedInstall) Advice() string { return u.Explanation() + ". Run: " + u.Command }

// PinKeeper is a Host whose package records that a failed install had a pin or an invite.
type PinKeeper interface {
	// InstallAwaitingPin returns that install, or nil if there is none. It does not ask the service manager.
	InstallAwaitingPin() *UnfinishedInstall
}
