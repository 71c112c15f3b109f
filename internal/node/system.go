package node

import (
	"context"
	"net"
	"net/netip"

	"pace-node/internal/transport"
)

// SystemNetwork is the machine's own sockets.
type SystemNetwork struct {
	Rules    []string // --discovery-interface
	Loopback bool     // --discovery-loopback
}

// Datagrams implements Network.
func (s SystemNetwork) Datagrams(cfg transport.DatagramConfig) (transport.DatagramPort, error) {
	port, err := transport.OpenDatagram(cfg)
	if err != nil {
		return nil, err // not the nil pointer, which an interface would hide
	}
	return port, nil
}

// Listen implements Network.
func (s SystemNetwork) Listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }

// Dial implements Network.
func (s SystemNetwork) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, network, addr)
}

// WatchLinks implements LinkWatcher.
func (s SystemNetwork) WatchLinks(ctx context.Context, changed func()) error {
	return transport.WatchLinks(ctx, changed)
}

// LookupSRV implements SeedFinder.
func (s SystemNetwork) LookupSRV(ctx context.Context, service, proto string) (suffix string, records []transport.SRV, err error) {
	return transport.LookupSRV(ctx, service, proto)
}

// Address implements Network: the primary address of the eligible interface that has the default route, else of the first
// eligible one.
func (s SystemNetwork) Address(transport.DatagramPort) (netip.Addr, bool) {
	choices, route, err := transport.CurrentInterfaces(transport.InterfaceRules{Include: s.Rules, Loopback: s.Loopback})
	if err != nil {
		return netip.Addr{}, false
	}
	return transport.AdvertiseAddress(choices, route)
}
