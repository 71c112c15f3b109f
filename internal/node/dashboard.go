package node

import (
	"context"
	"net"
	"net/netip"
	"strconv"

	"pace-node/internal/api"
	"pace-node/internal/transport"
	"pace-node/internal/web"
	"pace-node/internal/wire"
)

// startHTTP serves --admin-listen.
func (n *Node) startHTTP() {
	n.page = n.newPage()
	n.http = api.StartHTTP(api.HTTPConfig{
		Addr: n.cfg.Settings.AdminListen, Listen: n.cfg.Network.Listen,
		Page: n.page, Metrics: n.metrics, Health: n.health, Board: n.board, Logger: n.log,
		Hosts: func() []string { return []string{n.currentName(), n.advertisedHost} },
	})
}

func (n *Node) newPage() *web.Page {
	return web.New(web.Config{
		Backend: n, Leader: n.pageLeader, Metrics: n.metrics, Logger: n.log, Entropy: n.cfg.Entropy,
	})
}

// pageLeader sends a request to the leader with this machine's key.
func (n *Node) pageLeader(ctx context.Context, v wire.Verb, payload []byte) ([]byte, error) {
	l := n.leader()
	if l.id == "" || l.id == n.id {
		return nil, n.notLeading("")
	}
	s := n.hub.ByKey(l.key)
	if s == nil || s.Duplicate() {
		return nil, wire.NewError(wire.CodeBusy, "this machine is not connected to the leader",
			"For details, run: pacectl status")
	}
	return transport.Call(ctx, s, v, payload)
}

// dashboard returns a one-time link to the web page.
func (n *Node) dashboard() (api.Dashboard, error) {
	addr, err := netip.ParseAddrPort(n.adminAddr())
	if err != nil && n.cfg.Settings.AdminListen != "" {
		return api.Dashboard{}, wire.NewError(wire.CodeRefusedByRule,
			"the web page is off, because the node cannot listen on "+n.cfg.Settings.AdminListen,
			"To find the cause, run: pacectl doctor")
	}
	if addr.Addr().IsUnspecified() {
		addr = netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), addr.Port())
	}
	if !addr.Addr().IsLoopback() {
		return api.Dashboard{}, wire.NewError(wire.CodeRefusedByRule,
			"the web page is off, because --admin-listen does not include a loopback address",
			"Restart the node with --admin-listen=127.0.0.1:6690, or 0.0.0.0:6690 for remote metrics.")
	}
	token, life := n.page.Ticket()
	return api.Dashboard{
		V:      api.DocumentVersion,
		URL:    "http://" + addr.String() + "/#token=" + token,
		LifeMS: life.Milliseconds(),
		Tunnel: "ssh -N -L " + strconv.Itoa(int(addr.Port())) + ":" + addr.String() + " " + n.hostToDial(),
	}, nil
}

// hostToDial is what this machine is reached by: where its peers dial it, else its name where that can be typed.
func (n *Node) hostToDial() string {
	if host, _, err := net.SplitHostPort(n.fcEndpoint()); err == nil && !n.cfg.Settings.DiscoveryLoopback {
		return host
	}
	if name := n.currentName(); api.Pasteable(name) {
		return name
	}
	return "HOST"
}
