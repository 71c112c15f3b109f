package agent

import (
	"cmp"
	"maps"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"

	"pace-node/internal/version"
	"pace-node/internal/wire"
)

const (
	// collective is the group that helpers written for Choria expect.
	collective   = "provisioning"
	maxAddresses = 64
)

// inventory describes this machine to the helper. It is not cached, because names and addresses change.
func (a *Agent) inventory() wire.Inventory {
	facts := map[string]any{
		"id":        a.node.ID(),
		"name":      a.cfg.Name(),
		"os":        runtime.GOOS,
		"arch":      runtime.GOARCH,
		"platform":  version.Platform(),
		"cpus":      runtime.NumCPU(),
		"addresses": addresses(),
	}
	if host, err := os.Hostname(); err == nil {
		facts["hostname"] = host
	}
	maps.Copy(facts, systemFacts())

	return wire.Inventory{
		Facts:          facts,
		Version:        version.Version,
		Upgradable:     a.cfg.Upgradable(),
		Collectives:    []string{collective},
		MainCollective: collective,

		// Helpers written for Choria expect these lists.
		Agents:      []string{},
		Classes:     []string{},
		DataPlugins: []string{},
		Machines:    []string{},
	}
}

// System returns the facts that people see about this machine.
func System() wire.System {
	facts := systemFacts()
	text := func(name string) string {
		value, _ := facts[name].(string)
		return value
	}

	plainName := strings.TrimSpace(text("distribution") + " " + text("distribution_version"))
	system := wire.System{Name: cmp.Or(text("distribution_name"), plainName), Kernel: text("kernel")}
	system.Distribution = text("distribution")
	system.Memory, _ = facts["memory"].(uint64)
	return system
}

// addresses returns this machine's addresses, except loopback and link-local ones.
func addresses() []string {
	out := []string{}
	all, _ := net.InterfaceAddrs()
	for _, address := range all {
		if network, ok := address.(*net.IPNet); ok && !network.IP.IsLoopback() && !network.IP.IsLinkLocalUnicast() {
			out = append(out, network.IP.String())
		}
	}

	slices.Sort(out)
	out = slices.Compact(out)
	return out[:min(len(out), maxAddresses)]
}
