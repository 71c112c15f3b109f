package network

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/membership/invite"
	"pace-node/internal/node"
	"pace-node/test/sim"
)

func alsoOn443(c *node.Config) { c.Settings.ListenPublic = ":443" }

// confine lets m connect only to one port, and lets nobody connect to m.
func confine(s *sim.Sim, m *sim.Machine, port uint16) {
	s.UDP.Partition(sim.Around(m))
	s.TCP.Firewall(func(from netip.Addr, to netip.AddrPort) bool {
		return to.Addr() == m.Addr || (from == m.Addr && to.Port() != port)
	})
}

// invitedAt is sim.InvitedBy, with the addresses of "pacectl invite --address".
func invitedAt(s *sim.Sim, leader *sim.Machine, endpoints ...string) sim.Option {
	inv, err := invite.Parse(sim.Ask(leader, api.CreateInvite, api.InviteRequest{Seconds: 3600, Uses: 1}).Invite)
	s.Must(err)
	inv.AddAddresses(endpoints)
	return func(c *node.Config) { c.Settings.Join = inv.Encode() }
}

func TestConfinedMachineFollowsEachLeader(t *testing.T) {
	for _, site := range []string{"port 443", "proxy"} {
		sim.Sub(t, site, func(s *sim.Sim) {
			a, b, c := s.ThreeVoters(alsoOn443)
			a.HandOver(b) // The invite's first voter is not the one that leads at the join.
			options := []sim.Option{sim.InvitedBy(b)}
			b.HandOver(a)

			kiosk := s.New()
			confine(s, kiosk, 443)
			if site == "proxy" {
				confine(s, kiosk, 3128)
				options = append(options, s.StartProxy().Login(sim.ProxyPassword))
			}
			kiosk.Start(options...)
			s.Within(30*time.Second, kiosk.Follows(a), kiosk.TakesWorkFrom(a))

			a.Crash()
			next := s.Leader(b, c)
			s.Within(time.Minute, kiosk.Follows(next), kiosk.TakesWorkFrom(next))

			a.Start()
			s.Within(3*time.Minute, func() bool { return a.StatusOf(kiosk).Status == api.Online })
			next.HandOver(a)
			s.Within(time.Minute, kiosk.Follows(a), kiosk.TakesWorkFrom(a))
		})
	}
}

func TestMachineBehindAProxyNoticesEachRestartedVoter(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, c := s.ThreeVoters(alsoOn443)
		kiosk := s.New(sim.InvitedBy(a), s.StartProxy().Login(sim.ProxyPassword))
		confine(s, kiosk, 3128)
		kiosk.Start()

		for _, voter := range []*sim.Machine{b, c} {
			connected := func() bool { return voter.API().Manager.Hub.ByKey(kiosk.Key()) != nil }
			s.Within(time.Minute, connected)
			voter.Crash()
			voter.Start()
			s.Within(3*time.Minute, connected)
		}
	})
}

// A proxy acknowledges all data and probes, so TCP never tells the machine that the voter has closed the connection.
func TestJoinRequestBehindAProxySurvivesAnOutage(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter := s.Founder(alsoOn443)
		kiosk := s.New(s.StartProxy().Login(sim.ProxyPassword), sim.Seed(voter.Addr.String()+":443"))
		confine(s, kiosk, 3128)
		kiosk.Start()
		waits := func() bool { return len(sim.Ask(voter, api.ListJoins, api.None{}).Rows) == 1 }
		s.Within(time.Minute, waits)

		// A healthy request keeps its connection.
		session := voter.API().Manager.Hub.ByKey(kiosk.Key())
		s.During(5*time.Minute, func() bool { return session.Err() == nil })

		s.TCP.Partition(sim.Around(voter))
		time.Sleep(40 * time.Second)
		s.TCP.Partition(nil)
		sim.Ask(voter, api.Approve, api.JoinRef{ID: kiosk.ID(), Key: kiosk.Key()})
		s.Within(2*time.Minute, kiosk.Follows(voter))
	})
}

// Behind a relay, a machine that has lost its power looks like a frozen one: a kernel still answers for it.
func TestJoinRequestOfAFrozenMachineExpires(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter := s.Founder()
		kiosk := s.Start()
		waits := func() bool { return len(sim.Ask(voter, api.ListJoins, api.None{}).Rows) == 1 }
		s.Within(time.Minute, waits)

		s.TCP.Freeze(kiosk.Addr, true)
		s.Within(13*time.Minute, sim.Not(waits))
	})
}

// The learner does not know of the relay, and gets no heartbeats from the voters that it does not follow.
func TestMachineBehindARelayNoticesEachRestartedVoter(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, c := s.ThreeVoters(alsoOn443)
		kiosk := s.New(sim.InvitedBy(a), s.StartProxy().AsRelay)
		confine(s, kiosk, 3128)
		kiosk.Start()

		connected := func() bool {
			return b.API().Manager.Hub.ByKey(kiosk.Key()) != nil && c.API().Manager.Hub.ByKey(kiosk.Key()) != nil
		}
		s.Within(time.Minute, connected)
		for _, voter := range []*sim.Machine{b, c} {
			voter.Crash()
			voter.Start()
		}
		s.Within(18*time.Minute, connected)
	})
}

func TestVoterBehindAPortForward(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		// The voter advertises port 6674, which the kiosk cannot reach.
		voter := s.Founder(alsoOn443, func(c *node.Config) { c.Settings.Advertise = sim.Addr(0).String() + ":6674" })
		s.TCP.Name(hub, voter.Addr)
		kiosk := s.New(sim.InvitedBy(voter))
		confine(s, kiosk, 443)
		s.During(time.Minute, sim.Not(kiosk.Start().Follows(voter)))

		kiosk.Restart(invitedAt(s, voter, hub+":443"))
		s.Within(30*time.Second, kiosk.Follows(voter))
		kiosk.Restart(sim.Defaults)
		s.Within(30*time.Second, kiosk.Follows(voter), kiosk.TakesWorkFrom(voter))
	})
}

// The name is new to the machine when it needs it: at the join, it did not resolve.
func TestInviteNameStaysASeed(t *testing.T) {
	for name, endpoints := range map[string][]string{"control": nil, "with a name": {hub + ":6674"}} {
		sim.Sub(t, name, func(s *sim.Sim) {
			s.UDP.Partition(sim.Everywhere)
			voter := s.Founder()
			learner := s.Start(invitedAt(s, voter, endpoints...))
			behindNAT(s, learner)
			s.Within(30*time.Second, learner.Follows(voter))
			learner.Restart(sim.Defaults)

			move(voter)
			s.TCP.Name(hub, voter.Addr)
			if endpoints == nil {
				s.During(3*time.Minute, sim.Not(learner.Follows(voter)))
				return
			}
			s.Within(2*time.Minute, learner.Follows(voter))

			s.Must(learner.Leave())
			s.Equal(len(learner.API().Manager.InviteSeeds()), 0)
		})
	}
}

func TestMachineSaysWhyItCannotReachAVoter(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter := s.Founder(alsoOn443)
		proxy := s.StartProxy()
		invited, wrongLogin := sim.InvitedBy(voter), proxy.Login("not-"+sim.ProxyPassword)
		kiosk := s.New(invited, wrongLogin)
		confine(s, kiosk, 3128)
		s.Soon(kiosk.Start().Reports(conditions.InviteFailed.ID, "407"))

		kiosk.Restart(invited, proxy.Login(sim.ProxyPassword))
		s.Soon(kiosk.Follows(voter))

		kiosk.Restart(wrongLogin)
		s.Soon(func() bool { return strings.Contains(kiosk.StatusOf(voter).Unreachable, "407") })
		s.Equal(kiosk.StatusOf(voter).Status, api.Unknown)

		// The proxy has quoted the login in each answer.
		time.Sleep(time.Minute)
		shown := string(sim.JSON([]any{kiosk.Status(), kiosk.Fleet(), s.Log.Lines()}))
		s.Contains(shown, "kiosk@"+proxy.Addr.String())
		s.Equal(strings.Contains(shown, sim.ProxyPassword) || strings.Contains(shown, "Basic"), false)
	})
}
