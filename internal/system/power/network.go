package power

import (
	"net"
	"slices"
)

// Network lists the parts of the network that are up, such as "eth0 IPv4" and "IPv6 default route".
// A machine records this list when an attempt begins, to find out later whether the attempt has broken the network.
// The list leaves out the addresses themselves, which may change with a boot. Network sends no packet.
func (System) Network() []string {
	var parts []string
	interfaces, _ := net.Interfaces()
	for _, link := range interfaces {
		if link.Flags&net.FlagRunning == 0 {
			continue
		}

		addresses, _ := link.Addrs()
		for _, address := range addresses {
			// IsGlobalUnicast rules out loopback and link-local addresses. Private addresses such as 10.0.0.7 pass.
			if subnet, ok := address.(*net.IPNet); ok && subnet.IP.IsGlobalUnicast() {
				parts = append(parts, link.Name+" "+family(subnet.IP))
			}
		}
	}

	// These addresses are reserved for documentation, so only a default route leads there.
	// Dialing UDP only looks up the route, so the port does not matter.
	for _, ip := range []net.IP{net.ParseIP("203.0.113.1"), net.ParseIP("2001:db8::1")} {
		if conn, err := net.DialUDP("udp", nil, &net.UDPAddr{IP: ip, Port: 9}); err == nil {
			conn.Close()
			parts = append(parts, family(ip)+" default route")
		}
	}

	slices.Sort(parts)
	return slices.Compact(parts)
}

func family(ip net.IP) string {
	if ip.To4() != nil {
		return "IPv4"
	}
	return "IPv6"
}
