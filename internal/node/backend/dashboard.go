package backend

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/netip"

	"pace-node/internal/api"
	"pace-node/internal/util/suggest"
)

// OpenDashboard returns a one-time link to the web page.
func (b *Backend) OpenDashboard(context.Context, api.Sender, api.None) (api.Dashboard, error) {
	addr, err := netip.ParseAddrPort(b.httpAddr())
	if err != nil && b.Env.Settings.AdminListen != "" {
		return api.Dashboard{}, api.Refuse(
			"the web page is off, because the node cannot listen on "+b.Env.Settings.AdminListen,
			"To find the cause, run: pacectl doctor")
	}
	if addr.Addr().IsUnspecified() {
		addr = netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), addr.Port())
	}
	if !addr.Addr().IsLoopback() {
		return api.Dashboard{}, api.Refuse(
			"the web page is off, because --admin-listen does not include a loopback address",
			"Restart the node with --admin-listen=127.0.0.1:6690, or 0.0.0.0:6690 for remote metrics.")
	}

	// Choose the host for the ssh command that tunnels from a workstation to the page.
	// Without an address that a workstation can reach, use the machine's name.
	host := b.advertisedHost()
	if host == "" || b.Env.Settings.DiscoveryLoopback {
		host = suggest.Command("{host}", b.Manager.Status().Name)
	}

	workstation := b.tunnelAddress()
	token, life := b.page.Ticket()
	return api.Dashboard{
		V: api.DocumentVersion, URL: "http://" + addr.String() + "/#token=" + token, LifeMS: life.Milliseconds(),
		Tunnel:    fmt.Sprintf("ssh -N -o ExitOnForwardFailure=yes -L %s:%s %s", workstation, addr, host),
		TunnelURL: "http://" + workstation + "/#token=" + token,
	}, nil
}

// tunnelAddress returns where an ssh tunnel should listen on the workstation.
// Each link gets a port that no machine can predict, because a browser treats all pages on one port as one site.
// Say birch is hacked. On a fixed port, birch's page could leave a script that later runs in alder's page.
// A name under .localhost would not do instead: it also resolves to ::1, where another account could listen.
func (b *Backend) tunnelAddress() string {
	const (
		firstPort = 10240 // Browsers refuse some lower ports.
		lastPort  = 49151 // Windows reserves some higher ones.
	)
	var random [4]byte
	b.Env.Entropy(random[:])
	return fmt.Sprint("127.0.0.1:", firstPort+binary.BigEndian.Uint32(random[:])%(lastPort-firstPort+1))
}
