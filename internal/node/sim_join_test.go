package node

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"pace-node/internal/enroll"
	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

// floodJoins sends machine 0 join requests under new keys, perAddress from each of a number of addresses.
func (m *mallory) floodJoins(round byte, addresses, perAddress int) {
	for i := range addresses * perAddress {
		key := identity.NewPrivateKey([32]byte{'f', round, byte(i), byte(i >> 8)})
		from := netip.AddrFrom4([4]byte{10, 78, 0, byte(i / perAddress)})
		m.enroll(key, from, 0, fmt.Sprintf("flood-%d-%d", round, i))
	}
}

func TestSimJoinFlood(t *testing.T) {
	for _, c := range []struct {
		name                  string
		addresses, perAddress int
		full                  bool
	}{
		{"control without a flood", 0, 0, false},
		{"16 addresses", 16, 4, false},
		{"enough addresses to fill the list", enroll.MaxRows / 4, 4, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			attacked(t, 601, true, func(t *testing.T, s *sim, a, _ *Node, m *mallory) {
				m.floodJoins(0, c.addresses, c.perAddress)
				honest := s.boot(2)
				s.want(30*time.Second, "the honest machine is listed", func() bool { return s.waits(a, honest) })
				m.floodJoins(1, c.addresses+c.addresses/4, 1)

				list, err := a.enrollList(t.Context())
				s.must(err)
				_, warned := condition(a, "enrollment-list-full")
				evicted := s.metric(a, "pace_enrollment_requests_evicted_total")
				if list.Full != c.full || warned != c.full || (evicted > 0) != c.full {
					t.Errorf("full %v, warning %v, %v evicted; want full %v", list.Full, warned, evicted, c.full)
				}
				s.must(s.grant(a, honest))
				s.want(time.Minute, "the honest machine joins", func() bool { return follows(honest, a) })
				if _, warned := condition(a, "enrollment-list-full"); warned {
					t.Error("the warning stays although the list has room")
				}
			})
		})
	}
}

func TestSimEvictedMachineRetries(t *testing.T) {
	attacked(t, 602, true, func(t *testing.T, s *sim, a, _ *Node, m *mallory) {
		m.enroll(m.key, addrOf(2), 0, "same-address")
		honest := s.boot(2)
		s.want(30*time.Second, "the machine is listed", func() bool { return s.waits(a, honest) })
		m.floodJoins(0, enroll.MaxRows-1, 1)
		if s.waits(a, honest) {
			t.Fatal("the newest request of the busiest address was not evicted")
		}
		_, err := a.EnrollControl(t.Context(), local,
			wire.EnrollControl{Op: wire.ControlReject, Argument: []byte("same-address")})
		s.must(err)
		s.joined(a, honest)
	})
}

func TestSimFullListFitsOneAnswer(t *testing.T) {
	simulate(t, 605, func(t *testing.T, s *sim) {
		a := s.boot(0)
		text := strings.Repeat("<", enroll.MaxName)
		s.must(a.ask(t.Context(), func(now time.Time) {
			for i := range enroll.MaxRows {
				key := identity.NewPrivateKey([32]byte{1, byte(i), byte(i >> 8)})
				r := enroll.Request{Name: text, Platform: text[:enroll.MaxPlatform], Version: text[:enroll.MaxVersion],
					Format: 1, Source: addrOf(200 + i), SessionKey: key.Public()}
				r.ID, r.Key, r.Endpoint = fmt.Sprintf("%064d", i), key.Public(), strings.Repeat("a", 253)+":6674"
				r.Signature = key.Sign(r.Message())
				a.list.Judge(now, r, enroll.Facts{Leads: true}, a.cfg.Entropy)
			}
		}))
		answer, err := a.EnrollControl(t.Context(), local, wire.EnrollControl{Op: wire.ControlList})
		if rows := len(s.rows(a)); err != nil || rows != enroll.MaxRows || len(answer) > wire.MaxAnswer/2 {
			t.Errorf("%d rows take %d bytes: %v", rows, len(answer), err)
		}
	})
}

// The machines of the typed seed tests. Only the LAN fleet and the joiner hear each other's beacons.
const lanFleet, joiner, seedFleet, seedMember = 0, 1, 2, 3

// withSeedDown runs f with a fleet on the LAN and another fleet whose link is down until seedUp.
func withSeedDown(t *testing.T, name string, f func(s *sim, lan, seed *Node)) {
	t.Run(name, func(t *testing.T) {
		simulate(t, 603, func(_ *testing.T, s *sim) {
			s.cut(func(i, j int) bool { return (i < seedFleet) != (j < seedFleet) })
			lan, seed := s.boot(lanFleet), s.boot(seedFleet)
			time.Sleep(5 * time.Second)
			f(s, lan, seed)
		})
	})
}

func (s *sim) seedUp() { s.net.Partition(nil) }

func (s *sim) wantListed(limit time.Duration, leader, n *Node) {
	s.t.Helper()
	s.want(limit, n.name+" waits at "+leader.name, func() bool { return asks(n, leader) && s.waits(leader, n) })
}

func TestSimTypedSeedStaysPreferred(t *testing.T) {
	typed := seededBy(endpointOf(seedFleet))
	withSeedDown(t, "control without a seed", func(s *sim, lan, _ *Node) {
		s.must(s.arm(lan, 600))
		b := s.boot(joiner)
		s.want(4*time.Second, "it joins the LAN fleet", func() bool { return follows(b, lan) })
	})
	withSeedDown(t, "control with a seed that stays down", func(s *sim, lan, _ *Node) {
		s.must(s.arm(lan, 600))
		b := s.boot(joiner, typed)
		s.want(40*time.Second, "it joins the LAN fleet", func() bool { return follows(b, lan) })
		s.seedUp()
		s.never(time.Minute, "a member moves", func() bool { return b.View().Cluster() != lan.View().Cluster() })
	})
	withSeedDown(t, "down for four seconds", func(s *sim, lan, seed *Node) {
		s.must(s.arm(lan, 600))
		b := s.boot(joiner, typed)
		time.Sleep(4 * time.Second)
		s.seedUp()
		s.wantListed(10*time.Second, seed, b)
		s.joined(seed, b)
	})
	withSeedDown(t, "name resolves while pending elsewhere", func(s *sim, lan, seed *Node) {
		s.seedUp()
		b := s.boot(joiner, seededBy("seed.corp.test"))
		s.wantListed(time.Minute, lan, b)
		time.Sleep(2 * time.Minute)
		s.net.Name("seed.corp.test", addrOf(seedFleet))
		s.wantListed(10*time.Second, seed, b)
		s.joined(seed, b)
	})
	withSeedDown(t, "restart while pending elsewhere", func(s *sim, lan, seed *Node) {
		s.wantListed(time.Minute, lan, s.boot(joiner, typed))
		s.halt(joiner)
		s.must(s.arm(lan, 600))
		b := s.boot(joiner)
		time.Sleep(4 * time.Second)
		s.seedUp()
		s.wantListed(10*time.Second, seed, b)
	})
	withSeedDown(t, "control restart with a seed that stays down", func(s *sim, lan, _ *Node) {
		s.wantListed(time.Minute, lan, s.boot(joiner, typed))
		s.halt(joiner)
		s.must(s.arm(lan, 600))
		b := s.boot(joiner)
		s.want(40*time.Second, "it joins the LAN fleet", func() bool { return follows(b, lan) })
	})
	withSeedDown(t, "restart with a corrected seed", func(s *sim, lan, seed *Node) {
		s.seedUp()
		s.wantListed(time.Minute, lan, s.boot(joiner, seededBy(endpointOf(lanFleet))))
		s.halt(joiner)
		s.must(s.arm(lan, 600))
		s.wantListed(10*time.Second, seed, s.boot(joiner, typed))
	})
	withSeedDown(t, "the seed is pending itself", func(s *sim, lan, seed *Node) {
		s.must(s.arm(lan, 600))
		s.wantListed(time.Minute, seed, s.boot(seedMember))
		s.seedUp()
		s.wantListed(10*time.Second, seed, s.boot(joiner, seededBy(endpointOf(seedMember))))
	})
	withSeedDown(t, "control rejected by the seed", func(s *sim, lan, seed *Node) {
		s.seedUp()
		b := s.boot(joiner, typed)
		s.wantListed(10*time.Second, seed, b)
		s.must(s.reject(seed, b))
		s.wantListed(20*time.Second, lan, b)
		s.never(time.Minute, "it returns to the seed", func() bool { return !asks(b, lan) })
	})
}

func TestSimSeedNamesTheNewLeader(t *testing.T) {
	simulate(t, 604, func(_ *testing.T, s *sim) {
		s.expect = []string{"id=fleet-without-quorum"}
		a := s.voters(3)
		s.deaf(between(3))
		b := s.boot(3, seededBy(endpointOf(1)))
		s.wantListed(time.Minute, a, b)
		s.net.Partition(func(x, y netip.Addr) bool { return between(0)(machineOf(x), machineOf(y)) })
		s.wantListed(10*time.Second, s.led(s.nodes[1], s.nodes[2]), b)
	})
}
