package network

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"pace-node/internal/node"
	"pace-node/test/sim"
)

const disconnected = "voters-disconnected"

var private = netip.MustParseAddr("192.168.3.2")

// behindForward makes all of a machine's connections, also the inbound ones, end at a private address.
func behindForward(c *node.Config) { c.Network = forwardedPorts{forwarded{c.Network, private}} }

type forwardedPorts struct{ forwarded }

func (n forwardedPorts) Listen(addr string) (net.Listener, error) {
	listener, err := n.forwarded.Listen(addr)
	return privateListener{listener}, err
}

type privateListener struct{ net.Listener }

func (l privateListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return privateConn{conn, private}, nil
}

func TestStatusWarnsOfAFounderThatDoesNotAdvertiseItsPortForward(t *testing.T) {
	for _, role := range []string{"only voter", "leader", "follower"} {
		sim.Sub(t, role, func(s *sim.Sim) {
			s.UDP.Partition(sim.Everywhere)
			founder := s.Founder(behindForward)
			other := s.Start(invitedAt(s, founder, founder.Endpoint()))
			s.Soon(other.Follows(founder))
			if role != "only voter" {
				founder.MakeVoter(other)
			}
			if role == "follower" {
				founder.HandOver(other)
			}
			s.Within(3*time.Minute, other.HasProblem(disconnected, private.String(), founder.Endpoint()))

			founder.Restart(behindForward, func(c *node.Config) { c.Settings.Advertise = founder.Endpoint() })
			s.Leader(founder, other)
			s.Within(time.Minute, founder.Clears(disconnected), other.Clears(disconnected))
			s.During(3*time.Minute, founder.Clears(disconnected), other.Clears(disconnected))
		})
	}
}

func TestLearnersThatNeedAnotherAddressCauseNoWarning(t *testing.T) {
	for name, build := range map[string]func(s *sim.Sim){
		"the public address fails from inside": func(s *sim.Sim) {
			s.Founder(func(c *node.Config) { c.Settings.Advertise = "203.0.113.7" }).AddLearner()
		},
		"the machine next to a forwarded voter is off": func(s *sim.Sim) {
			s.UDP.Partition(sim.Everywhere)
			voter := s.Founder(behindForward)
			nextDoor := func(c *node.Config) { c.Network = forwarded{c.Network, private.Next()} }
			neighbor := s.Start(invitedAt(s, voter, voter.Endpoint()), nextDoor)
			s.Soon(neighbor.Follows(voter))
			neighbor.Stop()
			s.Soon(s.Start(invitedAt(s, voter, voter.Endpoint())).Follows(voter))
		},
		"proxy": func(s *sim.Sim) {
			voter := s.Founder(alsoOn443)
			kiosk := s.New(sim.InvitedBy(voter), s.StartProxy().Login(sim.ProxyPassword))
			confine(s, kiosk, 3128)
			s.Soon(kiosk.Start().Follows(voter))
		},
		"a site that allows only port 6674": func(s *sim.Sim) {
			voter := s.Founder(alsoOn443)
			kiosk := s.New(invitedAt(s, voter, voter.Endpoint()))
			confine(s, kiosk, 6674)
			s.Soon(kiosk.Start().Follows(voter))
		},
	} {
		sim.Sub(t, name, func(s *sim.Sim) {
			build(s)
			time.Sleep(9 * time.Minute)
			s.Equal(len(s.Log.Lines("id="+disconnected)), 0)
		})
	}
}
