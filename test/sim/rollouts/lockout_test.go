package rollouts

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"pace-node/test/sim"
)

func TestPushSucceedsIfAllLearnersHaveJustFallenAsleep(t *testing.T) {
	for _, size := range []struct{ voters, learners int }{{1, 1}, {1, 4}, {3, 1}} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			run(t, size.voters, size.learners, func(s *site) {
				s.rollOut(v1)
				for _, learner := range s.hosts[size.voters:] {
					s.TCP.Freeze(learner.Addr, true)
					defer s.TCP.Freeze(learner.Addr, false)
				}

				// A push to all would wait for a sleeping canary, whose session would end meanwhile.
				output := s.wantExit(s.startPush(v2, "--only="+s.hosts[0].Name), 0)
				s.Equal(s.hosts[0].installed(), v2.name)
				if size.voters == 1 {
					s.Contains(output, "lockout")
				}
			})
		})
	}
}

func TestOneLearnerAmongSleepersCatchesALockout(t *testing.T) {
	run(t, 1, 9, func(s *site) {
		voter := s.hosts[0]
		s.rollOut(v1)
		s.Allow("voters-disconnected", "consensus-leader-silent")
		s.TCP.Firewall(func(_ netip.Addr, to netip.AddrPort) bool {
			return to.Addr() == voter.Addr && voter.installed() == "firewall"
		})
		for _, learner := range s.hosts[1:9] {
			s.TCP.Freeze(learner.Addr, true)
			defer s.TCP.Freeze(learner.Addr, false)
		}

		s.wantExit(s.startPush(change{name: "firewall"}, "--only="+voter.Name), 1)
		s.Equal(voter.installed(), v1.name)
	})
}

func TestPushFailsOnAVoterThatAdmitsOnlyVoters(t *testing.T) {
	for name, reboots := range map[string]bool{"sessions stay": false, "sessions end": true} {
		t.Run(name, func(t *testing.T) {
			run(t, 3, 1, func(s *site) {
				voters, learner := s.hosts[:3], s.hosts[3]
				s.rollOut(v1)
				s.Allow("voters-disconnected")
				s.TCP.Firewall(func(from netip.Addr, to netip.AddrPort) bool {
					isClosed := func(h *host) bool { return h.Addr == to.Addr() && h.installed() == "firewall" }
					return from == learner.Addr && slices.ContainsFunc(voters, isClosed)
				})

				s.wantExit(s.startPush(change{name: "firewall", reboots: reboots}, "--only="+voters[1].Name), 1)
				s.Equal(voters[1].installed(), v1.name)
			})
		})
	}
}

func TestVoterSucceedsIfTheLearnerFallsAsleepDuringItsAttempt(t *testing.T) {
	run(t, 3, 1, func(s *site) {
		voter, learner := s.hosts[1], s.hosts[3]
		s.rollOut(v1)
		closeLid := func(*host) error {
			s.Cut(sim.Around(learner.Machine))
			return nil
		}
		s.wantExit(s.startPush(change{name: "slow", apply: closeLid}, "--only="+voter.Name), 0)
	})
}
