package doctor

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

func checkInterfaces(f *Facts) []Finding {
	if f.Node == nil {
		return nil
	}
	var used []string
	physical := false
	for _, i := range f.Interfaces {
		if i.Used {
			used, physical = append(used, i.Name), physical || !i.Virtual
		}
	}
	names := strings.Join(used, ", ")
	switch {
	case len(used) == 0:
		return passed("Discovery uses no network interface")
	case !physical && f.Node.alone() && f.Node.BeaconsHeard == 0:
		return found(Warning, "Discovery uses only "+names+", which only containers or virtual machines can hear",
			install+" --discovery-interface=NAME")
	}
	return passed("Discovery uses " + names)
}

func checkDiscovery(f *Facts) []Finding {
	n := f.Node
	if n == nil || !n.Discovery {
		return nil
	}
	for _, from := range n.Unproven {
		if n.alone() && !slices.ContainsFunc(f.Interfaces, func(i Interface) bool { return i.Addr.Contains(from) }) {
			return found(Problem,
				"Beacons arrive from "+from.String()+", outside this subnet. Compare the netmasks", "")
		}
	}
	return passed(fmt.Sprintf("Beacons: %d sent, %d heard", n.BeaconsSent, n.BeaconsHeard))
}

func checkFirewall(f *Facts) []Finding {
	w, n := f.Firewall, f.Node
	trouble := n.raises("nobody-heard", "peers-never-authenticated")
	switch {
	case w.Kind == "" && w.Hidden:
		return found(Unknown, "Only root can check the firewall", runDoctor)
	case w.Kind == "":
		return passed("No active firewall was found")
	case w.Admits && !n.raises("peers-never-authenticated"):
		return passed("The firewall (" + w.Kind + ") has a rule for the node")
	}
	verdict := Notice
	if trouble {
		verdict = Warning
	}
	remedy, args := openPorts(w, f.Ports)
	detail := "The firewall (" + w.Kind + ") is active and may block the node's ports"
	if w.Kind == "nft" || w.Kind == "iptables" {
		detail += ". This command opens them until the next reboot"
	}
	if !slices.ContainsFunc(f.Ports, func(p Port) bool { return p.Number == 6682 }) &&
		w.Kind != "windows" && w.Kind != "macos" {
		detail += ". One UDP port changes at each start, unless you set --discovery-reply-port=6682"
	}
	return found(verdict, detail, remedy, args...)
}

// openPorts returns the command that opens the public ports, and the arguments for its placeholders.
func openPorts(w Firewall, ports []Port) (template string, args []string) {
	var commands []string
	for _, proto := range []string{"tcp", "udp"} {
		var numbers []string
		for _, p := range ports {
			if p.Public && p.Proto == proto {
				numbers = append(numbers, fmt.Sprint(p.Number))
			}
		}
		if len(numbers) == 0 {
			continue
		}
		list := strings.Join(numbers, ",")
		switch w.Kind {
		case "windows":
			return install, nil
		case "macos":
			return "sudo /usr/libexec/ApplicationFirewall/socketfilterfw --add {program}", []string{w.Program}
		case "firewalld":
			for _, number := range numbers {
				commands = append(commands, "--add-port="+number+"/"+proto)
			}
		case "ufw":
			commands = append(commands, "sudo ufw allow "+list+"/"+proto)
		case "iptables":
			commands = append(commands, "sudo iptables -I INPUT -p "+proto+" -m multiport --dports "+list+" -j ACCEPT")
		case "nft":
			rule := proto + " dport '{" + list + "}' accept"
			commands = append(commands, "sudo nft insert rule {family} {table} {chain} "+rule)
			args = append(args, w.Family, w.Table, w.Chain)
		}
	}
	if w.Kind == "firewalld" {
		return "sudo firewall-cmd --permanent " + strings.Join(commands, " ") + " && sudo firewall-cmd --reload", nil
	}
	return strings.Join(commands, " && "), args
}

func checkSeeds(f *Facts) []Finding {
	switch {
	case f.Node == nil:
		return nil
	case f.SRVErr != "":
		return found(Notice, "Cannot look up seeds in DNS: "+f.SRVErr, setSeed)
	}
	return passed("No seed keeps this machine from joining")
}

func checkNAT(f *Facts) []Finding {
	if f.Node == nil || len(f.Interfaces) == 0 {
		return nil
	}
	own := func(a netip.Addr) bool {
		return a.IsLoopback() || slices.ContainsFunc(f.Interfaces, func(i Interface) bool { return i.Addr.Addr() == a })
	}
	if at, err := netip.ParseAddrPort(f.Node.Advertised); f.Node.Advertised != "" && (err != nil || !own(at.Addr())) {
		return passed("This machine advertises " + f.Node.Advertised)
	}
	for _, s := range f.Node.Sessions {
		if seen, err := netip.ParseAddr(s.Seen); err == nil && !own(seen) {
			return found(Notice, "This machine is behind NAT. To be a voter, it needs its TCP ports forwarded",
				install+" --advertise={address}", seen.String())
		}
	}
	return passed("No NAT was detected")
}
