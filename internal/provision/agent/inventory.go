package agent

import (
	"maps"
	"net"
	"os"
	"runtime"
	"slices"

	"pace-node/internal/format/wire"
	"pace-node/internal/machine/facts"
	"pace-node/internal/util/version"
)

const (
	// collective is Choria's word for a group of machines. pace-node can run helpers that were written for Choria's
	// provisioner, and those helpers expect every machine to be in this group.
	collective   = "provisioning"
	maxAddresses = 64 // the most IP addresses that an inventory lists
)

// inventory describes this machine to the helper, the operator's program that returns a machine's settings.
// The inventory is not cached, because names and addresses change.
func (a *Agent) inventory() wire.Inventory {
	described := map[string]any{
		"id":        a.node.ID(),
		"name":      a.cfg.Name(),
		"os":        runtime.GOOS,
		"arch":      runtime.GOARCH,
		"platform":  version.Platform(),
		"cpus":      runtime.NumCPU(),
		"addresses": addresses(),
	}
	if host, err := os.Hostname(); err == nil {
		described["hostname"] = host
	}
	maps.Copy(described, facts.System())

	return wire.Inventory{
		Facts:          described,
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

// addresses returns this machine's addresses, except loopback and link-local ones.
func addresses() []string {
	out := []string{}
	all, _ := net.InterfaceAddrs() // After an error, the helper sees no addresses.
	for _, address := range all {
		network, ok := address.(*net.IPNet)
		if !ok {
			continue
		}
		if !network.IP.IsLoopback() && !network.IP.IsLinkLocalUnicast() {
			out = append(out, network.IP.String())
		}
	}

	slices.Sort(out)
	out = slices.Compact(out)
	return out[:min(len(out), maxAddresses)]
}
