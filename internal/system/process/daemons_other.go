//go:build !linux

package process

// ReleaseDaemons does nothing, because only systemd kills a service's daemons.
func ReleaseDaemons(func() bool) error { return nil }

// EndDaemons does nothing, for the same reason.
func EndDaemons() {}
