package linux

import (
	"context"
	"os"
	"path/filepath"
	"slices"

	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
)

// lowPortsDropIn gives the service the only capability that it may ever have.
const lowPortsDropIn = `# Written by pace-node, because its settings have a port below 1024.
[Service]
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
AmbientCapabilities=CAP_NET_BIND_SERVICE
`

// allowLowPorts lets the service open ports below 1024, but only while its settings have such a port.
// Without such a port, it removes that right again. If every node had the right, a hacked node could pose as its
// machine's sshd or web server.
func (s systemd) allowLowPorts(ctx context.Context, r host.Registration, report *host.Report) error {
	path := s.path(unit(r.Name) + ".d/low-ports.conf")
	isLow := func(surface config.Surface) bool { return surface.Port > 0 && surface.Port < 1024 }

	if slices.ContainsFunc(r.Surfaces, isLow) {
		changed, err := host.UpdateFile(path, lowPortsDropIn, 0o644)
		if err != nil {
			return err
		}
		if changed {
			report.Changef("allowed ports below 1024 in %s", path)
		}

		// An interrupted install may have written the file, and not told systemd.
		loaded, _ := s.run(ctx, "systemctl", "show", "--property=AmbientCapabilities", "--value", unit(r.Name))
		if !changed && loaded != "" {
			return nil
		}
		return s.reload(ctx)
	}

	if !host.FileContains(path, lowPortsDropIn) {
		return nil
	}
	if err := os.Remove(path); err != nil {
		return err
	}
	os.Remove(filepath.Dir(path)) // only if it is empty
	report.Changef("removed %s", path)
	return s.reload(ctx)
}
