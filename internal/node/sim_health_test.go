package node

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

func warns(n *Node) bool {
	return slices.ContainsFunc(n.board.List(), func(c api.ConditionStatus) bool { return c.Severity != "notice" })
}

// wantCondition waits up to 30 s for a condition whose detail names the cause.
func (s *sim) wantCondition(n *Node, id, cause string) (c api.ConditionStatus) {
	s.t.Helper()
	took := s.want(30*time.Second, n.name+" raises "+id+" for "+cause, func() (ok bool) {
		c, ok = raised(n, id)
		return ok && strings.Contains(c.Detail, cause)
	})
	s.t.Logf("after %s: %s | %s", took, c.Detail, c.Remedy)
	return c
}

func (s *sim) wantCleared(n *Node, id string) {
	s.t.Helper()
	s.want(time.Minute, n.name+" clears "+id, func() bool { return !n.board.Raised(id) })
}

func (s *sim) joinStatus(n *Node) *api.Asking {
	raw, err := n.nodeStatus(s.t.Context())
	s.must(err)
	status, err := wire.DecodeDocument[api.NodeStatus](raw)
	s.must(err)
	return status.Asks
}

func TestHealthBlockedPort(t *testing.T) {
	simulate(t, 1, func(t *testing.T, s *sim) {
		s.net.Partition(func(a, b netip.Addr) bool { return a != b })
		a, b := s.voters(1), s.boot(1)
		s.wantCondition(b, "join-failing", "TCP port 6674")
		time.Sleep(time.Minute)
		if ask := s.joinStatus(b); ask.AskedMS < 60_000 || ask.HeardMS != nil {
			t.Errorf("after a minute of retries: %+v", ask)
		}
		s.never(12*time.Minute, "a pause in the retries hides the cause", func() bool { return !warns(b) })
		s.net.Partition(nil)
		s.wantCleared(b, "join-failing")
		if ask := s.joinStatus(b); !s.waits(a, b) || ask.LeaderName != a.name {
			t.Errorf("with the port open: %+v", ask)
		}
		s.never(time.Minute, "waiting for approval is a warning", func() bool { return warns(b) })
	})
}

func TestHealthNoLeader(t *testing.T) {
	simulate(t, 2, func(t *testing.T, s *sim) {
		s.voters(2)
		s.halt(1)
		time.Sleep(5 * time.Second)
		c := s.boot(2)
		s.wantCondition(c, "join-failing", "no leader")
		s.boot(1)
		s.wantCleared(c, "join-failing")
	})
}

func TestHealthJoinLimit(t *testing.T) {
	simulate(t, 3, func(t *testing.T, s *sim) {
		a := s.voters(1)
		s.must(s.cluster(a, wire.ClusterRequest{Op: "set", Name: fleet.SettingPerSource, Value: "1"}))
		b := s.boot(1)
		s.wantListed(time.Minute, a, b)
		c := s.boot(2, func(c *Config) { c.Network = behindNAT{c.Network.(*simNet), addrOf(1)} })
		if got := s.wantCondition(c, "join-failing", "limit"); got.Remedy != "On m000: pacectl approve" {
			t.Errorf("remedy %q", got.Remedy)
		}
		s.joined(a, b)
		s.wantCleared(c, "join-failing")
	})
}

func TestHealthSeedName(t *testing.T) {
	simulate(t, 4, func(t *testing.T, s *sim) {
		s.deaf(between(0))
		s.voters(1)
		b := s.boot(1, seededBy("fleet.test"))
		s.wantCondition(b, "seed-failing", "name not found")
		s.net.Name("fleet.test", addrOf(0))
		s.wantCleared(b, "seed-failing")
	})
}

func TestHealthNobodyHeard(t *testing.T) {
	simulate(t, 5, func(t *testing.T, s *sim) {
		s.cut(between(0))
		a, b := s.voters(1), s.boot(1)
		s.wantCondition(a, "nobody-heard", "firewall")
		s.wantCondition(b, "nobody-heard", "firewall")
		s.never(2*time.Minute, "a machine alone is unhealthy", func() bool { return warns(a) })
		s.cut(nil)
		s.wantCleared(a, "nobody-heard")
		s.wantCleared(b, "nobody-heard")
	})
}

func TestHealthBeaconsFail(t *testing.T) {
	simulate(t, 6, func(t *testing.T, s *sim) {
		const series = "pace_discovery_beacons_sent_total"
		a := s.voters(1)
		port := a.cfg.Network.(*simNet).port
		port.SetLink(false)
		sent := s.metric(a, series)
		s.wantCondition(a, "beacons-failing", "sim0")
		if got := s.metric(a, series); got != sent {
			t.Errorf("%v failed beacons count as sent", got-sent)
		}
		port.SetLink(true)
		s.wantCleared(a, "beacons-failing")
		if s.metric(a, series) != sent+1 {
			t.Error("the beacon that was sent does not count")
		}
	})
}

// hostRoute is a machine with a /32 address: it can connect but not broadcast.
type hostRoute struct{ *simNet }

func (m hostRoute) Datagrams(cfg transport.DatagramConfig) (transport.DatagramPort, error) {
	port, err := m.simNet.Datagrams(cfg)
	return &noInterface{port}, err
}

func TestHealthyWithoutBroadcastOrHelper(t *testing.T) {
	simulate(t, 7, func(t *testing.T, s *sim) {
		s.deaf(between(0))
		routed := func(c *Config) { c.Network = hostRoute{c.Network.(*simNet)} }
		a := s.voters(1, routed)
		s.wantCondition(a, "discovery-no-interface", "")
		b := s.boot(1, routed, seededBy(endpointOf(0)))
		s.joined(a, b)
		s.wantCleared(a, "discovery-no-interface")
		s.never(2*time.Minute, "a condition", func() bool { return len(a.board.List())+len(b.board.List()) > 0 })
	})
}

func TestHealthCatchingUp(t *testing.T) {
	simulate(t, 8, func(t *testing.T, s *sim) {
		a := s.voters(3)
		s.halt(2)
		for i := range 5 {
			s.must(s.write(a, strconv.Itoa(10+i)))
		}
		time.Sleep(150 * time.Second)
		// Raft's backoff may end at any moment. A consensus port that nobody dials holds the lag still.
		c := s.boot(2, func(c *Config) { c.Network = wrongRaftPort{c.Network.(*simNet)} })
		s.wantCondition(c, "catching-up", "")
		if got := c.pictured(); got.Behind < 5 || got.Revision+got.Behind > a.View().Revision() {
			t.Errorf("%+v, while the leader is at %d", got, a.View().Revision())
		}
		s.halt(2)
		c = s.boot(2, func(*Config) {})
		time.Sleep(100 * time.Millisecond)
		s.never(20*time.Second, "it hides its lag", func() bool {
			got := c.pictured()
			return got.Behind == 0 && got.Revision+5 <= a.View().Revision()
		})
		s.wantCleared(c, "catching-up")
	})
}

type wrongRaftPort struct{ *simNet }

func (m wrongRaftPort) Listen(addr string) (net.Listener, error) {
	l, err := m.simNet.Listen(strings.Replace(addr, "6680", "6681", 1))
	return claimedPort{l, int(portOf(addr))}, err
}

type claimedPort struct {
	net.Listener
	port int
}

func (l claimedPort) Addr() net.Addr { return &net.TCPAddr{Port: l.port} }

func TestHealthNeverSuggestsTwoVoters(t *testing.T) {
	simulate(t, 9, func(t *testing.T, s *sim) {
		suggests := func(n *Node, id string, remedies ...string) {
			t.Helper()
			s.want(time.Minute, "the remedy "+remedies[0], func() bool {
				c, ok := raised(n, id)
				return ok && slices.Contains(remedies, c.Remedy)
			})
		}
		a, b := s.voters(1), s.boot(1)
		s.joined(a, b)
		s.never(5*time.Second, "advice for two machines", func() bool { return a.board.Raised("single-voter-fleet") })
		s.joined(a, s.boot(2))
		suggests(a, "single-voter-fleet", "pacectl promote m001 m002", "pacectl promote m002 m001")
		suggests(b, "single-voter-fleet", "On m000: pacectl status")
		s.halt(2)
		suggests(a, "single-voter-fleet", "")
		s.promote(a, b)
		suggests(a, "two-voter-fleet", "pacectl demote m001")
	})
}

// behindVPN is a machine that announces an address which nobody can reach.
type behindVPN struct{ *simNet }

func (behindVPN) Address(transport.DatagramPort) (netip.Addr, bool) {
	return netip.MustParseAddr("192.168.2.10"), true
}

// behindNAT is a machine whose connections come from a router's address.
type behindNAT struct {
	*simNet
	router netip.Addr
}

func (m behindNAT) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return m.s.net.Dialer(m.router)(ctx, network, addr)
}

func TestHealthPromotionUsesWorkingAddress(t *testing.T) {
	simulate(t, 10, func(t *testing.T, s *sim) {
		s.deaf(func(i, j int) bool { return i != j })
		a, seed := s.voters(1), seededBy(endpointOf(0))
		b := s.boot(1, seed, func(c *Config) { c.Network = behindVPN{c.Network.(*simNet)} })
		c := s.boot(2, seed, func(c *Config) { c.Network = behindNAT{c.Network.(*simNet), addrOf(99)} })
		s.joined(a, b)
		s.joined(a, c)
		m, _ := a.View().Member(b.id)
		if got := a.memberStatus(m, time.Time{}, time.Now()).Endpoints.Raft; got != raftEndpointOf(1) {
			t.Errorf("the status suggests %s", got)
		}
		s.must(s.cluster(a, wire.ClusterRequest{Op: "admit", ID: b.id}))
		s.must(s.cluster(a, wire.ClusterRequest{Op: "admit", ID: c.id}))
		s.want(time.Minute, "both vote", func() bool { return seats(a, b) && seats(a, c) })
		s.halt(1)
		s.boot(1)
		time.Sleep(20 * time.Second)
		for i, n := range s.nodes {
			if m, _ := a.View().Member(n.id); m.Endpoints.Raft != raftEndpointOf(i) {
				t.Errorf("%s is recorded at %+v", n.name, m.Endpoints)
			}
		}
		s.halt(0)
		s.must(s.write(s.led(s.nodes[1:]...), "7"))
	})
}
