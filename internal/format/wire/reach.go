package wire

import (
	"net/netip"
	"strings"
)

// Reach says who can dial an endpoint.
type Reach uint8

// The results of ReachOf.
const (
	ReachOthers   Reach = iota // other machines
	ReachLoopback              // only the machine itself
	ReachNobody                // a wildcard, multicast or broadcast address, or a malformed number such as 127.1
)

// ReachOf decides who can dial a host:port, from its text alone. It does not check the syntax: see ValidEndpoint.
func ReachOf(endpoint string) Reach {
	colon := max(0, strings.LastIndexByte(endpoint, ':'))
	host := strings.Trim(endpoint[:colon], "[]")

	if addr, err := netip.ParseAddr(host); err == nil {
		return reachOfAddr(addr.Unmap().WithZone(""))
	}
	return reachOfName(strings.ToLower(strings.TrimSuffix(host, ".")))
}

func reachOfAddr(addr netip.Addr) Reach {
	broadcast := netip.AddrFrom4([4]byte{255, 255, 255, 255})
	switch {
	case addr.IsLoopback():
		return ReachLoopback
	case addr.IsUnspecified(), addr.IsMulticast(), addr == broadcast:
		return ReachNobody
	}
	return ReachOthers
}

func reachOfName(name string) Reach {
	switch name {
	case "localhost.localdomain", "localhost4", "localhost4.localdomain4", "localhost6", "localhost6.localdomain6",
		"ip6-localhost", "ip6-loopback": // from the /etc/hosts of Red Hat and Debian
		return ReachLoopback
	}

	lastLabel := name[strings.LastIndexByte(name, '.')+1:]
	if lastLabel == "localhost" {
		return ReachLoopback
	}

	// Refuse a name that ends in a number, because some resolvers read 127.1, 0x7f000001 and 0 as addresses.
	// Hex digits count only after 0x, so a container's name such as 3f2a9c1b is accepted.
	digits := "0123456789"
	if hex, ok := strings.CutPrefix(lastLabel, "0x"); ok {
		lastLabel = hex
		digits += "abcdef"
	}
	if strings.Trim(lastLabel, digits) == "" { // only digits
		return ReachNobody
	}
	return ReachOthers
}
