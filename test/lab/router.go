//go:build linux

package lab

import (
	"fmt"
	"strconv"
)

// RoutedHosts returns hosts at 10.1.0.2 and 10.2.0.2, and the router between them. No beacon passes the router.
// The router's eth0 faces near, and its eth1 faces far.
func RoutedHosts(t T) (near, far, router *Host) {
	first, second := NewLAN(t), NewLAN(t)
	near, far, router = first.Host(), second.Host(), NewHost(t)
	first.Connect(router, "eth0", "10.1.255.254/16")
	second.Connect(router, "eth1", "10.2.255.254/16")
	router.Run("sysctl", "-w", "net.ipv4.ip_forward=1")
	far.SetAddress("10.2.0.2/16")
	far.IP("route add default via 10.2.255.254")
	return near, far, router
}

// Masquerade makes a router use its own address for all that it sends out of an interface.
func (h *Host) Masquerade(name string) {
	h.t.Helper()
	h.Run("nft", fmt.Sprintf(
		"table ip nat { chain c { type nat hook postrouting priority 100; oifname %s masquerade; }; }", name))
}

// Throttle limits what each of the interfaces sends. Their queues hold half a second of traffic.
func (h *Host) Throttle(bitsPerSecond int, names ...string) {
	h.t.Helper()
	burst := max(8<<10, bitsPerSecond/8/250) // in bytes; a fast link needs 4 ms of traffic to reach its rate
	for _, name := range names {
		h.Run("tc", "qdisc", "add", "dev", name, "root", "tbf",
			"rate", strconv.Itoa(bitsPerSecond), "burst", strconv.Itoa(burst), "latency", "500ms")
	}
}
