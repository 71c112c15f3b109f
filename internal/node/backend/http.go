package backend

import (
	"context"
	"fmt"
	"net"
	"net/netip"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/node/web"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// StartHTTP serves the web page, metrics and health endpoints on --admin-listen. It returns how to stop that.
func (b *Backend) StartHTTP() (stop func()) {
	b.Metrics.SetSource(b.measure)
	if b.Settings.AdminListen == "" {
		return func() {}
	}
	b.page = web.New(web.Config{
		Backend: b, Leader: b.callLeader, Metrics: b.Metrics, Logger: b.Log, Entropy: b.Entropy,
	})
	server := api.StartHTTP(api.HTTPConfig{
		Addr: b.Settings.AdminListen, Listen: b.Network.Listen,
		Page: b.page, Metrics: b.Metrics, Health: b.Health.Facts, Board: b.Board, Logger: b.Log,
		Hosts: func() []string { return []string{b.Now().Name, b.advertisedHost()} },
	})
	b.http.Store(server)
	return server.Close
}

func (b *Backend) httpAddr() string {
	if server := b.http.Load(); server != nil {
		return server.Addr()
	}
	return ""
}

func (b *Backend) advertisedHost() string {
	host, _, _ := net.SplitHostPort(b.Now().Endpoints.Fleet)
	return host
}

// callLeader forwards a request of the web page, under this machine's key.
func (b *Backend) callLeader(ctx context.Context, verb wire.Verb, payload []byte) ([]byte, error) {
	p := b.Now()
	if p.Leader.ID == "" || p.Leads() {
		return nil, b.NotLeader()
	}
	s, err := b.Session(p.Leader.ID)
	if err != nil {
		return nil, api.Busy("cannot reach the leader: "+err.Error(), "For details, run: pacectl status")
	}
	return transport.Call(ctx, s, verb, payload)
}

// dashboard returns a one-time link to the web page.
func (b *Backend) dashboard() (*api.Dashboard, error) {
	addr, err := netip.ParseAddrPort(b.httpAddr())
	if err != nil && b.Settings.AdminListen != "" {
		return nil, api.Refuse("the web page is off, because the node cannot listen on "+b.Settings.AdminListen,
			"To find the cause, run: pacectl doctor")
	}
	if addr.Addr().IsUnspecified() {
		addr = netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), addr.Port())
	}
	if !addr.Addr().IsLoopback() {
		return nil, api.Refuse("the web page is off, because --admin-listen does not include a loopback address",
			"Restart the node with --admin-listen=127.0.0.1:6690, or 0.0.0.0:6690 for remote metrics.")
	}
	host := b.advertisedHost()
	if host == "" || b.Settings.DiscoveryLoopback {
		host = api.Command("{host}", b.Now().Name)
	}
	token, life := b.page.Ticket()
	return &api.Dashboard{
		V: api.DocumentVersion, URL: "http://" + addr.String() + "/#token=" + token, LifeMS: life.Milliseconds(),
		Tunnel: fmt.Sprintf("ssh -N -L %d:%s %s", addr.Port(), addr, host),
	}, nil
}

// measure sets the metrics that are read at each scrape.
func (b *Backend) measure(s *api.Snapshot) {
	b.Health.Check()
	b.Finder.Measure(s)
	if term := b.Leader.Current(); term != nil {
		term.Joins.Measure(s)
	}
	b.Provisioner.Measure(s)
	b.Rollout.Measure(s)

	p := b.Now()
	s.Set("pace_formation_mode", 1, p.Mode.String())
	s.Set("pace_fleet_revision", float64(p.Fleet.Revision()))
	for _, role := range fleet.Roles {
		s.Set("pace_fleet_members", float64(p.Fleet.CountRole(role)), string(role))
	}
	for kind, count := range b.Hub.Count() {
		s.Set("pace_sessions", float64(count), kind)
	}
	if p.Leads() {
		s.Set("pace_consensus_is_leader", 1)
	}
	if raft := p.Replica.Raft; raft != nil {
		s.Set("pace_consensus_term", float64(raft.Term()))
		s.Set("pace_consensus_commits_total", float64(raft.Commits()))
		return
	}
	stats := p.Replica.Learner.Stats()
	s.Set("pace_follow_lag", float64(stats.Lag))
	s.Set("pace_follow_switches_total", float64(stats.Switches))
	s.Set("pace_follow_snapshots_total", float64(stats.Snapshots))
}
