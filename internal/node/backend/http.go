package backend

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"

	"pace-node/internal/api"
	"pace-node/internal/api/metrics"
	"pace-node/internal/api/server"
	"pace-node/internal/fleet"
	"pace-node/internal/node/web"
	"pace-node/internal/util/suggest"
)

// StartHTTP serves the web page, metrics and health endpoints on --admin-listen. It returns how to stop that.
func (b *Backend) StartHTTP() (stop func()) {
	b.Env.Metrics.SetSource(b.measure)
	if b.Env.Settings.AdminListen == "" {
		return func() {}
	}
	b.page = web.New(web.Config{
		Node: b.AsAdmin, Leader: b.callLeader, Metrics: b.Env.Metrics, Logger: b.Env.Log, Entropy: b.Env.Entropy,
	})
	listener := server.StartHTTP(server.HTTPConfig{
		Addr: b.Env.Settings.AdminListen, Listen: b.Env.Network.Listen,
		Page: b.page, Metrics: b.Env.Metrics, Health: b.Health.Facts, Board: b.Env.Board, Logger: b.Env.Log,
		Hosts: func() []string { return []string{b.Manager.Status().Name, b.advertisedHost()} },
	})
	b.http.Store(listener)
	return listener.Close
}

func (b *Backend) httpAddr() string {
	if listener := b.http.Load(); listener != nil {
		return listener.Addr()
	}
	return ""
}

func (b *Backend) advertisedHost() string {
	host, _, _ := net.SplitHostPort(b.Manager.Status().Endpoints.Fleet)
	return host
}

// callLeader forwards a request of the web page or of pacectl, under this machine's key.
func (b *Backend) callLeader(ctx context.Context, r api.Request) ([]byte, error) {
	status := b.Manager.Status()
	// This node gets such a request after it has redirected the sender. If it has become the leader since then, there
	// is no other machine to forward to. NotLeader then redirects the sender again.
	if status.Leader.ID == "" || status.Leads() {
		return nil, b.Manager.NotLeader()
	}

	cannotReach := func(err error) error {
		return api.Busy("cannot reach the leader: "+err.Error(), "For details, run: pacectl status")
	}
	// Fail at once if no session with the leader is open, or if two machines use the leader's key.
	if _, err := b.Manager.Session(status.Leader.ID); err != nil {
		return nil, cannotReach(err)
	}
	leader, _ := status.Fleet.Member(status.Leader.ID)
	// Unlike Session, this refuses a leader that has left for another fleet.
	session, err := b.Manager.Connect(ctx, leader)
	if err != nil {
		return nil, cannotReach(err)
	}
	return api.Over(session)(ctx, r)
}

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
func (b *Backend) tunnelAddress() string {
	const (
		firstPort = 10240 // Browsers refuse some lower ports.
		lastPort  = 49151 // Windows reserves some higher ones.
	)
	var random [4]byte
	b.Env.Entropy(random[:])
	return fmt.Sprint("127.0.0.1:", firstPort+binary.BigEndian.Uint32(random[:])%(lastPort-firstPort+1))
}

// measure sets the metrics that are read at each scrape.
func (b *Backend) measure(s *metrics.Snapshot) {
	b.Health.Check() // Run the health checks that need no disk, so that the scrape shows the current warnings.
	b.Finder.Measure(s)
	if term := b.Leader.Current(); term != nil {
		term.Joins.Measure(s)
	}
	b.Provisioner.Measure(s)

	status := b.Manager.Status()
	s.Set(metrics.FormationMode.With(status.Mode.String()), 1)
	s.Set(metrics.FleetRevision, float64(status.Fleet.Revision()))
	for _, role := range fleet.Roles {
		s.Set(metrics.FleetMembers.With(string(role)), float64(status.Fleet.CountRole(role)))
	}
	for kind, count := range b.Manager.Hub.Count() {
		s.Set(metrics.Sessions.With(kind), float64(count))
	}
	if status.Leads() {
		s.Set(metrics.ConsensusIsLeader, 1)
		b.measureOverview(s)
	}

	// The replica has Raft on a voter, and Learner on a learner.
	if raft := status.Replica.Raft; raft != nil {
		s.Set(metrics.ConsensusTerm, float64(raft.Term()))
		s.SetTotal(metrics.ConsensusCommits, float64(raft.Commits()))
		return
	}

	stats := status.Replica.Learner.Stats()
	s.Set(metrics.FollowLag, float64(stats.Lag))
	s.SetTotal(metrics.FollowSwitches, float64(stats.Switches))
	s.SetTotal(metrics.FollowSnapshots, float64(stats.Snapshots))
}

// measureOverview exports the document of "pacectl status", so that alerts and that command always agree.
// Only the leader does so, so that a sum counts each machine once.
func (b *Backend) measureOverview(s *metrics.Snapshot) {
	overview, _ := b.GetOverview(context.Background(), api.Sender{Local: true}, api.None{}) // It never fails.
	for _, problem := range overview.Verdict.Problems {
		s.Set(metrics.Problem(problem), 1)
	}
	s.Set(metrics.ProvisionCertificates.With(metrics.ExpiredOffline), float64(overview.Summary.ExpiredOffline.Count))
	if overview.Rollout == nil {
		return
	}

	s.Set(metrics.RolloutProgress.With(overview.Rollout.Progress.String()), 1)
	s.Set(metrics.RolloutUnselected, float64(overview.Rollout.Unselected))
	for state, count := range overview.Summary.Configuration {
		s.Set(metrics.RolloutMachines.With(state.String()), float64(count))
	}
}
