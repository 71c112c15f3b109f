package local

import (
	"runtime"

	"pace-node/internal/api"
	"pace-node/internal/machine/config"
)

// Surfaces lists the ports and sockets that the node opens, and the settings with which it finds its fleet.
// A surface is one such port or socket. Pin is --fleet-id, the only fleet that the node may join.
func (m *Machine) Surfaces() (api.Surfaces, error) {
	if m.Config.StateDir == "" {
		return api.Surfaces{}, ErrNoStateDir
	}

	answer := api.Surfaces{StateDir: m.Config.StateDir, Seeds: m.Config.FleetSeeds, Pin: m.Config.FleetID}
	socket := config.Surface{Name: "admin-socket", Proto: "unix", Bind: m.AdminSocket(), Scope: config.ScopeLoopback}
	if runtime.GOOS == "windows" {
		socket.Proto = "pipe"
	}

	for _, s := range append(m.Config.Surfaces(), socket) {
		answer.Surfaces = append(answer.Surfaces, api.SurfaceRow(s))
	}
	return answer, nil
}
