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

func (s systemd) lowPortsPath(name string) string { return s.path(unit(name) + ".d/low-ports.conf") }

// updateLowPorts lets the service open ports below 1024, but only while its settings have such a port.
// Without such a port, it removes that right again. If every node had the right, a hacked node could pose as its
// machine's sshd or web server.
func (s systemd) updateLowPorts(ctx context.Context, r host.Registration, report *host.Report) error {
	isLow := func(surface config.Surface) bool { return surface.Port > 0 && surface.Port < 1024 }
	if slices.ContainsFunc(r.Surfaces, isLow) {
		return s.grantLowPorts(ctx, r.Name, report)
	}
	return s.revokeLowPorts(ctx, r.Name, report)
}

func (s systemd) grantLowPorts(ctx context.Context, name string, report *host.Report) error {
	path := s.lowPortsPath(name)
	if err := report.SaveEdits(path, lowPortsDropIn); err != nil {
		return err
	}
	changed, err := host.UpdateFile(path, lowPortsDropIn, 0o644)
	if err != nil {
		return err
	}
	if changed {
		report.Changef("allowed ports below 1024 in %s", path)
	}

	// An interrupted install may have written the file, and not told systemd.
	loaded, _ := s.run(ctx, "systemctl", "show", "--property=AmbientCapabilities", "--value", unit(name))
	if !changed && loaded != "" {
		return nil
	}
	return s.reload(ctx)
}

func (s systemd) revokeLowPorts(ctx context.Context, name string, report *host.Report) error {
	path := s.lowPortsPath(name)
	if !host.FileContains(path, lowPortsDropIn) {
		return nil
	}
	if err := report.SaveEdits(path, lowPortsDropIn); err != nil {
		return err
	}
	if err := os.Remove(path); err != nil {
		return err
	}
	os.Remove(filepath.Dir(path)) // only if it is empty
	report.Changef("removed %s", path)
	return s.reload(ctx)
}
