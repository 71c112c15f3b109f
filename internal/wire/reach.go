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
	host := strings.Trim(endpoint[:max(0, strings.LastIndexByte(endpoint, ':'))], "[]")
	if addr, err := netip.ParseAddr(host); err == nil {
		switch addr = addr.Unmap().WithZone(""); {
		case addr.IsLoopback():
			return ReachLoopback
		case addr.IsUnspecified(), addr.IsMulticast(), addr == netip.AddrFrom4([4]byte{255, 255, 255, 255}):
			return ReachNobody
		}
		return ReachOthers
	}
	name := strings.ToLower(strings.TrimSuffix(host, "."))
	switch name {
	case "localhost.localdomain", "localhost4", "localhost4.localdomain4", "localhost6", "localhost6.localdomain6",
		"ip6-localhost", "ip6-loopback": // from the /etc/hosts of Red Hat and Debian
		return ReachLoopback
	}
	last := name[strings.LastIndexByte(name, '.')+1:]
	if last == "localhost" {
		return ReachLoopback
	}
	// Some resolvers read 127.1, 0x7f000001 and 0 as addresses. A container's name, such as 3f2a9c1b, is not a number.
	digits := "0123456789"
	if hex, ok := strings.CutPrefix(last, "0x"); ok {
		last, digits = hex, "0123456789abcdef"
	}
	if strings.Trim(last, digits) == "" {
		return ReachNobody
	}
	return ReachOthers
}
