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

const (
	differ = "voters-differ"
	stored = "plumless"
)

// diverge gives a voter another log entry with the same index and term, as a snapshot with RAM can.
func diverge(s *sim.Sim, leader, voter *sim.Machine) {
	s.Helper()
	const other = "buckeroo" // It has the same CRC-32, so the entry stays valid.
	rewriteEntry(s, leader, voter, func(file []byte) []byte {
		return bytes.ReplaceAll(file, []byte(stored), []byte(other))
	})
}

// rewriteEntry commits an entry with the text stored, and then restarts a voter with edited files.
func rewriteEntry(s *sim.Sim, leader, voter *sim.Machine, edit func(file []byte) []byte) {
	s.Helper()
	s.Allow(differ)
	_, err := leader.Propose(s.Context(), fleet.Command{Payload: fleet.Audit{What: stored}})
	s.Must(err)
	s.Soon(sim.Agree(leader, voter))

	voter.Stop()
	disk := voter.Disk()
	for name, content := range disk {
		disk[name] = edit(content)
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

// A leader that has returned to a snapshot may put an empty entry where the others have a command.
func TestVoterThatLacksACommandIsCriticalInAnIdleFleet(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, odd, c := s.ThreeVoters()
		rewriteEntry(s, a, odd, func(file []byte) []byte {
			const command, barrier = "\xa4Type\x00", "\xa4Type\x04" // In MessagePack, the type follows the data.
			parts := bytes.Split(file, []byte(stored))
			for i := 1; i < len(parts); i++ {
				parts[i] = bytes.Replace(parts[i], []byte(command), []byte(barrier), 1)
			}
			return bytes.Join(parts, []byte(stored))
		})
		s.Within(70*time.Second, a.Reports(differ, "pacectl demote "+odd.Name))
		s.Equal(odd.View().Revision()+1, a.View().Revision())

		a.HandOver(odd)
		s.Within(20*time.Second, odd.Reports(differ, "pacectl demote "+odd.Name))

		s.Must(odd.Demote(odd))
		s.Within(time.Minute, a.Clears(differ), c.Clears(differ))
		s.Must(odd.Leave())
		odd.Restart(sim.InvitedBy(s.Leader(a, c)))
		s.Soon(odd.Follows(s.Leader(a, c)))
	})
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
