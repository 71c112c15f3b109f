// Package network tests seeds, DNS, changing addresses, and the health checks for network faults.
package network

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/formation"
	"pace-node/internal/node"
	"pace-node/internal/transport"
	"pace-node/test/sim"
)

func TestMain(m *testing.M) { sim.Main(m) }

func TestSeedIsPreferredToBeacons_Quick(t *testing.T) {
	// The joiner hears only the beacons of lan. Its seed is unreachable until seedUp.
	run := func(name string, f func(s *sim.Sim, lan, seed, joiner *sim.Machine)) {
		sim.Sub(t, name, func(s *sim.Sim) {
			lan, seed := s.Founder(), s.New()
			joiner := s.New(sim.Seed(seed.Endpoint()))
			s.Cut(sim.Around(lan, joiner))
			seed.Start()
			time.Sleep(5 * time.Second)
			f(s, lan, seed, joiner)
		})
	}
	seedUp := func(s *sim.Sim) { s.TCP.Partition(nil) }

	run("control without a seed", func(s *sim.Sim, lan, _, joiner *sim.Machine) {
		s.Must(lan.AutoApprove(time.Hour))
		s.Within(4*time.Second, joiner.Start(sim.Defaults).Follows(lan))
	})
	for _, name := range []string{"first start", "restart while pending"} {
		start := func(s *sim.Sim, lan, joiner *sim.Machine) {
			if name != "first start" {
				s.Soon(joiner.Start().WaitsAt(lan))
				joiner.Stop()
			}
			s.Must(lan.AutoApprove(time.Hour))
			joiner.Start()
		}
		run(name+", seed stays down", func(s *sim.Sim, lan, _, joiner *sim.Machine) {
			start(s, lan, joiner)
			s.Within(40*time.Second, joiner.Follows(lan))
			seedUp(s)
			s.During(time.Minute, joiner.In(lan.FleetID()))
		})
		run(name+", seed is late", func(s *sim.Sim, lan, seed, joiner *sim.Machine) {
			start(s, lan, joiner)
			time.Sleep(4 * time.Second)
			seedUp(s)
			s.Within(10*time.Second, joiner.WaitsAt(seed))
			s.During(time.Minute, joiner.Asks(seed))
			seed.Enroll(joiner)
		})
	}
	run("name resolves late", func(s *sim.Sim, lan, seed, joiner *sim.Machine) {
		seedUp(s)
		s.Soon(joiner.Start(sim.Seed("seed.test")).WaitsAt(lan))
		time.Sleep(2 * time.Minute)
		s.TCP.Name("seed.test", seed.Addr)
		s.Within(10*time.Second, joiner.WaitsAt(seed))
	})
	run("seed is corrected", func(s *sim.Sim, lan, seed, joiner *sim.Machine) {
		seedUp(s)
		s.Soon(joiner.Start(sim.Seed(lan.Endpoint())).WaitsAt(lan))
		joiner.Stop()
		s.Must(lan.AutoApprove(time.Hour))
		s.Within(10*time.Second, joiner.Start(sim.Seed(seed.Endpoint())).WaitsAt(seed))
	})
	run("seed is pending itself", func(s *sim.Sim, lan, seed, joiner *sim.Machine) {
		s.Must(lan.AutoApprove(time.Hour))
		pending := s.Start()
		s.Soon(pending.WaitsAt(seed))
		seedUp(s)
		s.Within(10*time.Second, joiner.Start(sim.Seed(pending.Endpoint())).WaitsAt(seed))
	})
	run("seed rejects", func(s *sim.Sim, lan, seed, joiner *sim.Machine) {
		seedUp(s)
		s.Within(10*time.Second, joiner.Start().WaitsAt(seed))
		s.Must(seed.Reject(joiner.ID()))
		s.Within(20*time.Second, joiner.WaitsAt(lan))
		s.During(time.Minute, joiner.Asks(lan))
	})
}

func TestSeedsWorkWithoutDiscovery(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		off := func(c *node.Config) { c.Settings.Discovery = "" }
		a := s.Founder(off)
		b := a.AddLearner(off, sim.Seed(a.Endpoint()))
		a.AddLearner(off, sim.Seed(b.Endpoint()))
		a.Stop()
		time.Sleep(time.Minute)
		s.Within(45*time.Second, a.Start().LeadsAll)
	})
}

func TestMemberKeepsItsSeedWithoutAWarning(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, seed := s.Pair()
		member := voter.AddLearner(sim.Seed(seed.Endpoint()))
		member.Restart()
		s.Soon(member.Follows(voter))

		s.Equal(s.Log.Lines("on="+member.Name, "level=WARN"), []string{})
		s.Equal(len(s.Log.Lines("on="+member.Name, "level=INFO", formation.LogSeedNotFollowed.String())), 1)
	})
}

func TestSeedNamesTheNewLeader(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, c := s.ThreeVoters()
		s.UDP.Partition(sim.Everywhere)
		joiner := s.Start(sim.Seed(b.Endpoint()))
		s.Soon(joiner.WaitsAt(a))
		s.TCP.Partition(sim.Around(a))
		s.Within(10*time.Second, joiner.WaitsAt(s.Leader(b, c)))
	})
}

func TestSeedsThatNameEachOther(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.New(), s.New()
		a.Start(sim.Seed(b.Endpoint()))
		b.Start(sim.Seed(a.Endpoint()))
		oneAsks := func() bool { return a.Mode() != b.Mode() && (a.WaitsAt(b)() || b.WaitsAt(a)()) }
		s.Soon(oneAsks)
		s.During(3*time.Minute, oneAsks)
	})
}

func TestOwnAddressIsSkippedAsASeed(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a := s.New()
		a.Start(sim.Seed(a.Endpoint()))
		time.Sleep(5 * time.Second)
		dials := s.TCP.Dials()
		s.During(5*time.Minute, a.Healthy, func() bool { return s.TCP.Dials() == dials })
	})
}

// dns is a network with SRV records.
type dns struct {
	transport.Network
	records []transport.SRV
	broken  atomic.Bool
	lookups atomic.Int32
}

func (d *dns) option(c *node.Config) { d.Network, c.Network = c.Network, d }

func (d *dns) LookupSRV(_ context.Context, service, proto string) (string, []transport.SRV, error) {
	d.lookups.Add(1)
	if d.broken.Load() || service != "pace" || proto != "tcp" {
		return "corp.test", nil, errors.New("server misbehaving")
	}
	return "corp.test", d.records, nil
}

func TestSeedFromDNS_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.UDP.Partition(sim.Everywhere)
		site := &dns{records: []transport.SRV{{Target: "gone.test.", Port: 6674}, {Target: "fleet.test.", Port: 6674}}}
		s.TCP.Name("fleet.test", sim.Addr(100))
		joiner, newer := s.Founder(site.option), s.Start()
		s.During(50*time.Second, joiner.Is(formation.Solitary))
		s.Contains(fmt.Sprint(joiner.Status().Seeds), "gone.test:6674", "fleet.test:6674")

		s.TCP.Name("fleet.test", newer.Addr)
		s.Within(62*time.Second, joiner.Asks(newer)) // A seed from DNS is retried at least once a minute.
		newer.Enroll(joiner)
		time.Sleep(5 * time.Minute)
		s.Now(func() bool { return site.lookups.Load() <= 2 }) // once a minute, and never as a member
	})
}

func TestLogSaysHowTheFleetWasFound(t *testing.T) {
	site := &dns{records: []transport.SRV{{Target: "fleet.test.", Port: 6674}}}
	ways := map[string]sim.Option{"beacon": sim.Defaults, "fleet-seed": sim.Seed("fleet.test"), "srv": site.option}
	for way, option := range ways {
		sim.Sub(t, way, func(s *sim.Sim) {
			founder := s.Founder()
			s.TCP.Name("fleet.test", founder.Addr)
			joiner := s.Start(option)
			s.Soon(joiner.WaitsAt(founder))
			s.Contains(fmt.Sprint(s.Log.Lines("event=moved")), "found-by="+way)
		})
	}
}

func TestDNSThatComesUpLateOutranksABeacon(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Cut(sim.Everywhere)
		near, far, joiner := s.Founder(), s.Founder(), s.New()
		s.Must(errors.Join(near.Write(5), far.Write(5)))
		s.TCP.Name("fleet.test", far.Addr)
		site := &dns{records: []transport.SRV{{Target: "fleet.test.", Port: 6674}}}
		site.broken.Store(true)
		joiner.Start(site.option)
		time.Sleep(5 * time.Second)

		site.broken.Store(false)
		s.Heal()
		s.UDP.Partition(sim.Around(far))
		s.Soon(joiner.WaitsAt(far))
	})
}

func TestDNSFailureIsShownUntilItEnds(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		var site dns
		site.broken.Store(true)
		a := s.Start(site.option)
		shown := func() bool { return strings.Contains(fmt.Sprint(a.Status().Seeds), "server misbehaving") }
		s.Soon(shown)
		site.broken.Store(false)
		s.Within(61*time.Second, sim.Not(shown))
	})
}

func TestLoopbackDiscoveryDoesNotAskDNS(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		var site dns
		s.Start(site.option, func(c *node.Config) { c.Settings.DiscoveryLoopback = true })
		time.Sleep(3 * time.Minute)
		s.Equal(site.lookups.Load(), 0)
	})
}
