package linux

import (
	"context"
	"fmt"
	"io"
	"slices"

	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
)

// RunPackageFlag runs --open-firewall or --close-firewall, which only the scripts of the deb and rpm packages use.
// For any other flag, it does nothing and returns false.
// The scripts cannot use --install-service, because that would start a service that the administrator has disabled.
func (s system) RunPackageFlag(flag string, stderr io.Writer) (handled bool, err error) {
	var report host.Report
	r := host.Registration{Name: serviceName}
	switch flag {
	case "--close-firewall":
		// r stays without networks, so OpenFirewall removes all rules. Do not read the settings, because invalid
		// settings must not keep a port open.
		keepFirewalldProfile(&report)
	case "--open-firewall":
		// Read only the stored settings: no arguments, and no environment.
		settings, _, err := config.Parse(nil, nil, s.StoredSettings, config.ReadFile)
		if err != nil {
			fmt.Fprintln(stderr, "pace-node: the firewall was not updated:", err)
			return true, nil // No node starts with such settings. In an image, they may still be incomplete.
		}
		r.Surfaces = settings.Surfaces()
		r.Allow = settings.FirewallAllow
	default:
		return false, nil
	}

	s.Manager.OpenFirewall(context.Background(), r, &report)

	// The systemd unit needs a capability to listen on a port below 1024. Grant it if r has such a port, and otherwise
	// remove it. So --close-firewall always removes it.
	if manager, ok := s.Manager.(systemd); ok {
		if err := manager.updateLowPorts(context.Background(), r, &report); err != nil {
			report.Failf("cannot update the service's right to ports below 1024: %v", err)
		}
	}
	for _, line := range slices.Concat(report.Changes, report.Notes) {
		fmt.Fprintln(stderr, "pace-node:", line)
	}
	return true, report.Err()
}
