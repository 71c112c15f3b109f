package voters

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/test/sim"
)

const differ = "voters-differ"

// diverge gives a voter another log entry with the same index and term, as a snapshot with RAM can.
func diverge(s *sim.Sim, leader, voter *sim.Machine) {
	s.Helper()
	s.Allow(differ)
	const stored, other = "plumless", "buckeroo" // They have the same CRC-32, so the entry stays valid.
	_, err := leader.Propose(s.Context(), fleet.Command{Payload: fleet.Audit{What: stored}})
	s.Must(err)
	s.Soon(sim.Agree(leader, voter))

	voter.Stop()
	disk := voter.Disk()
	for name, content := range disk {
		disk[name] = bytes.ReplaceAll(content, []byte(stored), []byte(other))
	}
	s.Soon(voter.SetDisk(disk).Start().LedBy(s.Leader(leader, voter)))
}

func TestVoterWithAnotherStateIsCritical_Quick(t *testing.T) {
	for _, role := range []string{"follower", "leader"} {
		sim.Sub(t, role, func(s *sim.Sim) {
			a, odd, c := s.ThreeVoters()
			diverge(s, a, odd)
			leader := a
			if role == "leader" {
				a.HandOver(odd)
				leader = odd
			}

			s.Within(70*time.Second, leader.Reports(differ, "pacectl demote "+odd.Name), c.HasProblem(differ, odd.Name))
			s.Now(sim.Not(leader.Reports(differ, c.Name)))
			s.Equal(sim.Ask(c, api.GetOverview, api.None{}).Verdict.Level, api.Critical)

			s.Must(leader.Demote(odd))
			s.Soon(odd.Follows(s.Leader(a, c)), a.Clears(differ), c.Clears(differ), odd.Clears(differ))
		})
	}
}

func TestTwoVotersWithDifferentStatesAreBothNamed(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a := s.Founder()
		odd := a.AddVoter()
		diverge(s, a, odd)
		leader := s.Leader(a, odd)
		s.Within(70*time.Second, leader.Reports(differ, a.Name, odd.Name))

		s.Must(leader.Demote(odd))
		s.Soon(odd.Follows(a), a.Clears(differ))

		// Leaving drops the voter's old log.
		s.Must(odd.Leave())
		odd.Restart(sim.InvitedBy(a))
		s.Soon(odd.Follows(a))
		a.MakeVoter(odd)
		s.During(70*time.Second, a.Clears(differ))
	})
}

func TestAlertOutlastsTheOddVotersNode(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, odd, _ := s.ThreeVoters()
		diverge(s, a, odd)
		s.Within(70*time.Second, a.Reports(differ))
		odd.Stop()
		s.During(30*time.Second, a.Reports(differ))
	})
}

func TestStatesAreComparedInABusyFleet(t *testing.T) {
	for name, differs := range map[string]bool{"control": false, "different": true} {
		sim.Sub(t, name, func(s *sim.Sim) {
			a, b, far := s.ThreeVoters()
			if differs {
				diverge(s, a, far)
			}
			s.Delay(sim.Around(far), 300*time.Millisecond)
			a.HandOver(b) // A new leader compares within seconds.

			ctx, stop := context.WithCancel(s.Context())
			var writer sync.WaitGroup
			defer writer.Wait()
			defer stop()
			writer.Go(func() {
				for ; ctx.Err() == nil; time.Sleep(30 * time.Millisecond) {
					b.Propose(ctx, fleet.Command{Payload: fleet.Audit{What: "busy"}})
				}
			})

			time.Sleep(12 * time.Second)
			s.Equal(b.Reports(differ, "demote "+far.Name)(), differs)
		})
	}
}
