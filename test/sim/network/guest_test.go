package network

import (
	"context"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/node"
	"pace-node/internal/transport"
	"pace-node/test/sim"
)

// A directory locks an account after a few wrong logins, often five.
func TestExpiredProxyPasswordLocksNoAccount(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("fleet-unreachable")
		a, b, c := s.ThreeVoters(alsoOn443)
		proxy := s.StartProxy()
		kiosk := s.New(sim.InvitedBy(a), proxy.Login(sim.ProxyPassword))
		confine(s, kiosk, 3128)
		s.Soon(kiosk.Start().Follows(a))

		proxy.Expired.Store(true)
		kiosk.Restart()
		time.Sleep(30 * time.Second)
		s.Equal(proxy.Refused.Load(), 1) // for all three voters
		s.Contains(kiosk.StatusOf(b).Unreachable, "407")

		// Simulating idle voters takes long, and the proxy refuses the login before it looks for them.
		for _, voter := range []*sim.Machine{a, b, c} {
			voter.Stop()
		}
		time.Sleep(time.Hour)
		s.Equal(proxy.Refused.Load(), 4)
		time.Sleep(75 * time.Minute)
		s.Equal(proxy.Refused.Load(), 5)

		// The site renews the account, and nobody touches the machine.
		proxy.Expired.Store(false)
		for _, voter := range []*sim.Machine{a, b, c} {
			voter.Start()
		}
		s.Within(10*time.Minute, kiosk.Follows(s.Leader(a, b, c)))
	})
}

func TestJoinWithAWrongProxyPasswordLocksNoAccount(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter := s.Founder(alsoOn443)
		proxy := s.StartProxy()
		invited := sim.InvitedBy(voter)
		kiosk := s.New(invited, proxy.Login("wrong"))
		confine(s, kiosk, 3128)
		kiosk.Start()
		time.Sleep(10 * time.Minute)
		s.Equal(proxy.Refused.Load(), 3)

		kiosk.Restart(invited, proxy.Login(sim.ProxyPassword))
		s.Within(15*time.Second, kiosk.Follows(voter))
	})
}

// site is the network around a machine. It can send all connections to a middlebox, and its DNS can hang.
type site struct {
	transport.Network
	transport.LinkWatcher

	middlebox   net.Listener
	intercepts  atomic.Bool
	intercepted atomic.Int32
	dnsHangs    atomic.Bool
}

func (n *site) option(c *node.Config) {
	n.Network, n.LinkWatcher, c.Network = c.Network, c.Network.(transport.LinkWatcher), n
}

func (n *site) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if n.dnsHangs.Load() && strings.HasPrefix(addr, hub) {
		<-ctx.Done()
		return nil, &net.OpError{Op: "dial", Err: &net.DNSError{Err: "i/o timeout", Name: hub, IsTimeout: true}}
	}
	if n.intercepts.Load() {
		n.intercepted.Add(1)
		addr = n.middlebox.Addr().String()
	}
	return n.Network.Dial(ctx, network, addr)
}

// startMiddlebox accepts each connection, reads the first packets, sends the answer, and closes the connection.
func startMiddlebox(s *sim.Sim, answer string) net.Listener {
	listener, err := s.TCP.Listen(netip.AddrPortFrom(sim.Addr(97), 6674))
	s.Must(err)
	s.Cleanup(func() { listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			conn.Read(make([]byte, 4096))
			io.WriteString(conn, answer)
			conn.Close()
		}
	}()
	return listener
}

// kioskAt starts a voter that advertises a name, and a learner in the site.
func kioskAt(s *sim.Sim, site *site) (voter, kiosk *sim.Machine) {
	s.Allow("fleet-unreachable")
	s.UDP.Partition(sim.Everywhere)
	s.TCP.Name(hub, sim.Addr(0))
	voter = s.Founder(func(c *node.Config) { c.Settings.Advertise = hub })
	kiosk = s.Start(invitedAt(s, voter, hub+":6674"), site.option)
	behindNAT(s, kiosk)
	s.Soon(kiosk.Follows(voter))
	return voter, kiosk
}

func TestMiddleboxGetsOneTryInFiveMinutes(t *testing.T) {
	for name, answer := range map[string]string{"closes": "", "captive portal": "HTTP/1.1 302 Found\r\n\r\n"} {
		sim.Sub(t, name, func(s *sim.Sim) {
			site := &site{middlebox: startMiddlebox(s, answer)}
			voter, kiosk := kioskAt(s, site)
			intercept := func(duration time.Duration) {
				site.intercepts.Store(true)
				s.TCP.Cut(kiosk.Addr, voter.Addr)
				time.Sleep(duration)
			}

			intercept(time.Hour)
			site.intercepted.Store(0)
			time.Sleep(time.Hour)
			if tries := site.intercepted.Load(); tries < 11 || tries > 12 {
				s.Fatalf("%d tries in the second hour", tries)
			}
			site.intercepts.Store(false)
			s.Within(6*time.Minute, kiosk.Follows(voter))

			// A short trouble causes only a short pause, even after a long one.
			intercept(time.Minute)
			site.intercepts.Store(false)
			s.Within(40*time.Second, kiosk.Follows(voter))

			// Somebody plugs the machine into another network, just after a try.
			intercept(time.Hour)
			site.intercepted.Store(0)
			s.Within(6*time.Minute, func() bool { return site.intercepted.Load() > 0 })
			site.intercepts.Store(false)
			kiosk.LoseAddress()
			time.Sleep(5 * time.Second)
			kiosk.GetAddress()
			s.Within(40*time.Second, kiosk.Follows(voter))
		})
	}
}

func TestVoterThatWasOffForLongIsFoundSoon(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, kiosk := kioskAt(s, &site{})
		voter.Stop()
		time.Sleep(time.Hour)
		s.Within(40*time.Second, kiosk.Follows(voter.Start()))
	})
}

func TestMachineRestartsWhileDNSIsBroken(t *testing.T) {
	for name, breakDNS := range map[string]func(*sim.Sim, *site){
		"not found":     func(s *sim.Sim, _ *site) { s.TCP.Unname(hub) },
		"no answer":     func(_ *sim.Sim, site *site) { site.dnsHangs.Store(true) },
		"wrong address": func(s *sim.Sim, _ *site) { s.TCP.Name(hub, sim.Addr(97)) },
	} {
		sim.Sub(t, name, func(s *sim.Sim) {
			site := &site{}
			voter, kiosk := kioskAt(s, site)
			time.Sleep(15 * time.Second)

			breakDNS(s, site)
			for range 2 { // The first start must not lose the address.
				kiosk.Restart()
				s.Within(30*time.Second, kiosk.Follows(voter))
				time.Sleep(15 * time.Second)
			}

			// The machine goes back to the name when the address stops working, and then keeps the new address.
			site.dnsHangs.Store(false)
			move(voter)
			s.TCP.Name(hub, voter.Addr)
			s.Within(2*time.Minute, kiosk.Follows(voter))
			time.Sleep(15 * time.Second)
			breakDNS(s, site)
			kiosk.Restart()
			s.Within(30*time.Second, kiosk.Follows(voter))
		})
	}
}
