package agent

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"os"
	"runtime"
	"slices"
	"strconv"
	"time"

	"pace-node/internal/format/wire"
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

// Facts returns the built-in facts about the operating system and the hardware, as "pacectl machines" shows them.
// Unlike the facts in the helper's inventory, these are all text.
func Facts() wire.Facts {
	system := systemFacts()
	text := func(name string) string {
		value, _ := system[name].(string)
		return value
	}

	facts := wire.Facts{"os": runtime.GOOS, "arch": runtime.GOARCH, "cpus": strconv.Itoa(runtime.NumCPU())}
	facts.Set("distribution", text("distribution"))
	// Only Windows has a separate name for its release. The other systems report the distribution's version.
	facts.Set("release", cmp.Or(text("release"), text("distribution_version")))
	facts.Set("kernel", text("kernel"))
	facts.Set("booted", text("booted"))
	if memory, known := system["memory"].(uint64); known && memory < 1<<30 {
		facts.Set("memory", fmt.Sprintf("%d MiB", memory>>20))
	} else if known {
		facts.Set("memory", fmt.Sprintf("%.1f GiB", float64(memory)/(1<<30)))
	}
	return facts
}

// bootTime formats the time of the boot for systemFacts. It leaves out the seconds, because Linux and Windows compute
// that time from two clocks, so the result varies a little between calls.
func bootTime(at time.Time) string { return at.UTC().Truncate(time.Minute).Format(time.RFC3339) }

// addresses returns this machine's addresses, except loopback and link-local ones.
func addresses() []string {
	out := []string{}
	all, _ := net.InterfaceAddrs()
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
