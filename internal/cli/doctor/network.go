package doctor

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"pace-node/internal/transport/interfaces"
	"pace-node/internal/util/suggest"
)

// checkInterfaces warns if a machine that is still alone hears no other machine, and sends its beacons only on the
// virtual interfaces of containers or hypervisors. A beacon is the broadcast by which a node announces itself.
func checkInterfaces(d *diagnostics) findings {
	var used []string
	usesRealNetwork := false
	for _, link := range d.node.Discovery.Interfaces {
		if link.Used {
			used = append(used, link.Name)
			// The default route's interface (d.route) leads to the real network, even if its name looks virtual.
			if link.Name == d.route || !interfaces.IsVirtual(link.Name) {
				usesRealNetwork = true
			}
		}
	}

	names := strings.Join(used, ", ")
	hearsNobody := d.alone() && d.network.BeaconsHeard == 0
	switch {
	case !d.running():
		return nil
	case len(used) == 0 || d.onLoopback(): // onLoopback means that the node runs with --discovery-loopback.
		return passed("Discovery uses no network interface")
	case !usesRealNetwork && hearsNobody:
		return found(warning, "Discovery uses only "+names+", which only containers or virtual machines can hear",
			installCommand+" --discovery-interface=NAME")
	default:
		return passed("Discovery uses " + names)
	}
}

// checkDiscovery looks for a wrong netmask. The sign is a beacon from outside this machine's subnets, whose sender
// never proves its key.
func checkDiscovery(d *diagnostics) findings {
	if !d.node.Discovery.On || d.onLoopback() {
		return nil
	}

	for _, source := range d.network.Heard {
		from, _ := netip.ParseAddr(source.Address)
		contains := func(i interfaces.Choice) bool { return i.Addr.Contains(from) }
		inSubnet := slices.ContainsFunc(d.interfaces, contains)
		suggestsWrongNetmask := !source.Proven && !inSubnet
		if d.alone() && suggestsWrongNetmask {
			detail := "Beacons arrive from " + source.Address + ", outside this subnet. Compare the netmasks"
			return found(problem, detail, "")
		}
	}
	return passed(fmt.Sprintf("Beacons: %d sent, %d heard", d.network.BeaconsSent, d.network.BeaconsHeard))
}

// checkSeeds checks the DNS lookup for seeds. A seed is an address at which a machine looks for its fleet.
// The node itself reports a seed that fails (conditions.SeedFailing), and doctor shows that under this check's name.
func checkSeeds(d *diagnostics) findings {
	switch {
	case !d.running():
		return nil
	case d.srvErr != nil:
		return found(notice, "Cannot look up seeds in DNS: "+d.srvErr.Error(), suggest.SetSeed)
	}
	return passed("No seed keeps this machine from joining")
}

// checkNAT compares this machine's own addresses with the address from which other machines see it connect.
func checkNAT(d *diagnostics) findings {
	// Behind a proxy, the voters see the proxy's address. Advertising that address would help nobody.
	if len(d.interfaces) == 0 || d.node.Endpoints.Proxy != "" {
		return nil
	}
	own := func(a netip.Addr) bool {
		has := func(i interfaces.Choice) bool { return i.Addr.Addr() == a }
		return a.IsLoopback() || slices.ContainsFunc(d.interfaces, has)
	}

	// Advertised is the address that other machines are told to dial. If it is a host name, or an address that no local
	// interface has, the operator has set it with --advertise and already knows about the NAT.
	advertised := d.node.Endpoints.Advertised
	at, err := netip.ParseAddrPort(advertised)
	advertisesOwn := err == nil && own(at.Addr())
	if advertised != "" && !advertisesOwn {
		return passed("This machine advertises " + advertised)
	}

	for _, session := range d.network.Sessions {
		if seen, err := netip.ParseAddr(session.Seen); err == nil && !own(seen) {
			return found(notice, "This machine is behind NAT. To be a voter, it needs its TCP ports forwarded",
				installCommand+" --advertise={address}", seen.String())
		}
	}
	return passed("No NAT was detected")
}

// adviseProxy returns a finding with the command that stores the proxy and its password.
func adviseProxy(verdict, detail string) findings {
	return found(verdict, detail+suggest.ShellForProxy(), suggest.SetProxy)
}

// checkProxy reports a proxy password that every account can read. Otherwise it names the HTTP proxy, if one is set.
func checkProxy(d *diagnostics) findings {
	switch {
	case d.proxyExposed:
		return adviseProxy(problem, "Every account can read the proxy's password in the service's settings. "+
			"Delete it there. This command stores it where only the service can read it")
	case d.node.Endpoints.Proxy != "":
		return passed("Connections to voters and seeds use the proxy " + d.node.Endpoints.Proxy)
	}
	return nil
}

// checkConnections explains each voter that this machine cannot reach, even while the others keep the fleet working.
func checkConnections(d *diagnostics) (all findings) {
	for _, sentence := range d.network.Unreachable {
		all = append(all, found(warning, sentence, "")...)
	}
	return all
}
