package rollouts

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/planner"
	"pace-node/test/sim"
)

// congested is the round trip of a congested mobile link.
const congested = 1500 * time.Millisecond

func TestLearnerWorksOnACongestedLink(t *testing.T) {
	for name, join := range map[string]func(s *site, voter *host) *host{
		"seed": func(s *site, voter *host) *host {
			learner := s.boot(sim.Seed(voter.Endpoint()))
			s.Soon(learner.WaitsAt(voter.Machine))
			s.wantExit(s.pacectl("approve", learner.Name, "--key="+learner.Key().String()), 0)
			return learner
		},
		"invite at the start": func(s *site, voter *host) *host { return s.boot(sim.InvitedBy(voter.Machine)) },
		"pacectl join": func(s *site, voter *host) *host {
			invite := sim.Ask(voter.Machine, api.CreateInvite, api.InviteRequest{Seconds: 3600, Uses: 1})
			learner := s.boot()
			env := cli.Env{Host: sim.Workstation{}, Node: learner.API().AsAdmin}
			env.Stdout = s.Log
			env.Stderr = s.Log
			s.Equal(cli.Run(s.Context(), env, []string{"join", invite.Invite, "--state-dir=" + learner.Dir}), 0)
			return learner
		},
	} {
		sim.Sub(t, name, func(base *sim.Sim) {
			s := newEmptySite(base)
			voter := s.trust(s.boot(sim.Provisioner))
			time.Sleep(2 * time.Second) // The older fleet wins.
			voter.MakeVoter(s.add(sim.Provisioner).Machine)
			voter.MakeVoter(s.add(sim.Provisioner).Machine)

			mobileLink := sim.Around(s.Machines...)
			s.UDP.Partition(mobileLink)
			s.Delay(mobileLink, congested)
			learner := s.trust(join(s, voter))
			s.Soon(learner.Follows(voter.Machine), learner.ProvisionedBy(voter.Machine))
			s.wantExit(s.startPush(v1), 0)

			s.TCP.Firewall(func(from netip.Addr, _ netip.AddrPort) bool {
				return from == learner.Addr && learner.installed() == "firewall"
			})
			s.wantExit(s.startPush(change{name: "firewall"}), 1)
			s.wantState(planner.Failed, learner)
			s.Equal(learner.installed(), v1.name)
		})
	}
}

func TestPushSaysWhereALockoutWasNotTested(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		mentionsLockout := func(c change) bool { return strings.Contains(s.wantExit(s.startPush(c), 0), "lockout") }

		s.TCP.Firewall(func(netip.Addr, netip.AddrPort) bool { return true }) // The open session stays.
		s.Equal(mentionsLockout(v1), true)

		s.TCP.Firewall(nil)
		s.Equal(mentionsLockout(v2), false)
	})
}

func TestCommandsWorkWithDistantVoters(t *testing.T) {
	for _, roundTrip := range []time.Duration{450 * time.Millisecond, 600 * time.Millisecond, 800 * time.Millisecond} {
		sim.Sub(t, roundTrip.String(), func(base *sim.Sim) {
			s := newSite(base, 1, 2)
			s.Delay(sim.Everywhere, roundTrip)
			s.wantExit(s.pacectl("promote", s.hosts[1].Name, s.hosts[2].Name), 0)
			s.wantExit(s.startPush(v1), 0)

			// A handover starts an election. Each must yield a leader, but now and then another voter wins.
			successorHasWon := false
			for range s.hosts {
				successor := s.hosts[(slices.Index(s.hosts, s.leader())+1)%len(s.hosts)]
				s.Must(s.leader().Do(api.HandOver.With(api.MachineRef{ID: successor.ID()})))
				s.wait(10 * time.Second)
				s.Soon(func() bool { return s.leader().Leads() })
				s.wait(10 * time.Second)
				successorHasWon = successorHasWon || successor.Leads()
			}
			s.Equal(successorHasWon, true)
			s.Must(s.leader().Demote(s.leader().Machine))
		})
	}
}
