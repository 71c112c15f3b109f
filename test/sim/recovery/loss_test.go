package recovery

// An only voter that has lost changes pauses the rollout.

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/machine/statedir"
	"pace-node/test/sim"
)

func isPaused(m *sim.Machine) sim.Check {
	return func() bool { return m.View().Bool(fleet.SettingRolloutPaused) }
}

// wantSent checks the names of the secrets that a leader sends with a command for m.
func wantSent(s *sim.Sim, leader, m *sim.Machine, want ...string) {
	s.Helper()
	var names []string
	for _, document := range leader.API().Rollout.SecretsForRun(s.Context(), m.ID()).Signed {
		secret, err := signed.ReadSecret(document)
		s.Must(err)
		names = append(names, secret.Name)
	}
	s.Equal(names, want)
}

// loseRemoval returns the only voter to a snapshot with the secret "old", from before the removal of a machine.
// The witness is switched off.
func loseRemoval(s *sim.Sim) (x *shops, removed, witness *sim.Machine) {
	s.Allow(changesLost)
	x = newShops(s)
	removed, witness = x.addLearner(x.voter), x.addLearner(x.voter)
	x.setSecret(x.voter, "old")
	snapshot := x.voter.Image()
	removed.Stop()
	s.Must(s.Leader(x.voter).Remove(removed))
	overtake(s, x.voter)
	s.Soon(witness.Follows(x.voter))

	witness.Stop()
	x.voter.Stop()
	s.Soon(x.voter.SetDisk(snapshot).Start().Leads)
	return x, removed, witness
}

func overflowAuditLog(s *sim.Sim, leader *sim.Machine) {
	for range 1001 {
		_, err := leader.API().Manager.Propose(s.Context(), fleet.Command{Payload: fleet.Audit{What: "test"}})
		s.Must(err)
	}
}

// moveToFormat3 commits a command of that format. Without a push, it changes nothing else.
func moveToFormat3(s *sim.Sim, leader *sim.Machine) {
	skip := fleet.AddSkip{Skip: fleet.Skip{Change: fleet.PushChange(1), UnhealthySince: 1}}
	_, err := leader.API().Manager.Status().Replica.Raft.Apply(s.Context(), fleet.Command{Payload: skip})
	s.Must(err)
	s.Soon(func() bool { return leader.View().FormatInUse() >= 3 })
}

func TestRemovedMachineGetsNoNewSecretAfterASnapshot(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x, removed, witness := loseRemoval(s)
		voter := x.voter
		x.setSecret(voter, "early")
		voter.Restart()
		s.Soon(voter.Leads)
		witness.Start()
		s.Within(time.Minute, isPaused(voter))
		x.setSecret(voter, "new")
		s.Soon(removed.Start().Follows(voter))
		wantSent(s, voter, removed, "old")

		// The pause outlasts its entry in the audit log, and a power cut.
		witness.Stop()
		overflowAuditLog(s, voter)
		voter.Crash()
		s.Soon(voter.Start().Leads, voter.HasProblem(changesLost, witness.Name, "renewals", "rollout resume"))
		wantSent(s, voter, removed, "old")

		// Only the voter's record still has the reason, so the migration cannot find it.
		moveToFormat3(s, voter)
		wantSent(s, voter, removed, "old")

		s.Must(voter.Resume())
		wantSent(s, voter, witness, "early", "new", "old")
	})
}

// The voter's revision no longer shows the loss, and neither does the revision at its latest start.
func TestLateWitnessPausesAfterManyChangesAndARestart(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x, removed, witness := loseRemoval(s)
		voter := x.voter
		x.setSecret(voter, "new")
		for range 3 {
			overtake(s, voter)
			synctest.Wait() // The voter lists its absent members just after its first commit.
			voter.Crash()
			s.Soon(voter.Start().Leads)
		}

		witness.Start()
		s.Within(time.Minute, isPaused(voter))
		s.Soon(removed.Start().Follows(voter))
		wantSent(s, voter, removed, "old")
	})
}

func TestPauseAfterALossOutlastsAnElection(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x, removed, witness := loseRemoval(s)
		witness.Start()
		s.Within(time.Minute, isPaused(x.voter))
		x.setSecret(x.voter, "new")
		next := x.voter.MakeVoter(x.addLearner(x.voter))
		x.voter.HandOver(next)

		s.Soon(isPaused(next), next.HasProblem(changesLost, "rollout resume"))
		wantSent(s, next, removed)
		s.Must(next.Resume())
		wantSent(s, next, witness, "new", "old")
	})
}

func TestNewVoterKnowsOfALossThatTheAuditLogHasDropped(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x, removed, witness := loseRemoval(s)
		witness.Start()
		s.Within(time.Minute, isPaused(x.voter))
		moveToFormat3(s, x.voter)
		overflowAuditLog(s, x.voter)
		x.setSecret(x.voter, "new")
		next := x.voter.MakeVoter(x.addLearner(x.voter))
		x.voter.HandOver(next)

		s.Soon(next.HasProblem(changesLost, witness.Name, "rollout resume"), witness.Follows(next))
		wantSent(s, next, removed)
		s.Must(next.Resume())
		wantSent(s, next, witness, "new", "old")
	})
}

func TestRemovedMachineGetsNoNewSecretAfterARestore(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		learner := x.addLearner(x.voter)
		x.setSecret(x.voter, "old")
		backup := x.voter.Backup()
		x.voter.Crash()

		voter := x.restoreAt(sim.Addr(100), backup)
		x.setSecret(voter, "new")
		wantSent(s, voter, learner, "old")
		x.mustConfirm(0, voter)
		s.Must(voter.Resume())
		wantSent(s, voter, learner, "new", "old")
	})
}

func TestEachMemberCausesOnlyOnePause_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow(changesLost)
		voter, liar := s.Pair()
		late := voter.AddLearner()
		claimRevision(s, voter, liar)
		s.Soon(isPaused(voter))
		s.Must(voter.Resume())

		for range 2 {
			claimRevision(s, voter, liar)
			s.During(20*time.Second, sim.Not(isPaused(voter)))
			s.Now(voter.Reports(changesLost, liar.Name))
			voter.Restart()
			s.Soon(voter.Leads)
		}
		claimRevision(s, voter, late)
		s.Soon(isPaused(voter))
	})
}

func TestWitnessOnlyWarnsSeveralVoters(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow(changesLost)
		a, _, _ := s.ThreeVoters()
		claimRevision(s, a, a.AddLearner())
		s.Soon(a.Reports(changesLost))
		s.During(time.Minute, sim.Not(isPaused(a)))
	})
}

func TestHonestOnlyVoterNeverPauses(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		a, b, late := x.voter, x.addLearner(x.voter), x.addLearner(x.voter)
		staysResumed := func(voter *sim.Machine) {
			s.Helper()
			s.Within(searchTime, b.Follows(voter))
			s.Must(voter.Write(7))
			s.Within(searchTime, late.Start().Follows(voter))
			s.During(30*time.Second, sim.Not(isPaused(voter)))
			late.Stop()
		}

		overtake(s, a)
		late.Stop()
		a.Crash()
		staysResumed(a.Start())

		// The power fails just after an absent member has returned, and has got the commits that it had missed.
		a.Restart()
		s.Soon(a.Leads)
		overtake(s, a)
		s.Within(searchTime, late.Start().Follows(a))
		a.Crash()
		late.Stop()
		staysResumed(a.Start())

		c := a.MakeVoter(x.addLearner(a))
		a.HandOver(c)
		s.Soon(late.Start().Follows(c))
		overtake(s, c)
		late.Stop()
		s.Must(c.Demote(a))
		staysResumed(c)

		c.Stop()
		s.Within(searchTime, func() bool { return a.Recover() == nil })
		s.Must(a.Confirm(x.ops))
		s.Must(a.Resume())
		staysResumed(a)
	})
}

// absentLearner returns an only voter that has saved that its learner is absent.
func absentLearner(s *sim.Sim) (voter, late *sim.Machine) {
	voter, late = s.Pair()
	s.Soon(late.Follows(voter))
	late.Stop()
	voter.Restart()
	s.Soon(voter.Leads)
	overtake(s, voter)
	s.Soon(func() bool { return len(voter.API().Manager.Status().Loss.Absent) == 1 })
	return voter, late
}

func TestHonestOnlyVoterDoesNotPauseAfterADowngrade(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, late := absentLearner(s)
		record, err := os.ReadFile(voter.Path(statedir.RecordFile))
		s.Must(err)
		voter.Restart()
		s.Soon(voter.Leads)
		s.Within(searchTime, late.Start().Follows(voter))
		voter.Stop()
		s.Must(os.WriteFile(voter.Path(statedir.RecordFile), record, 0o600)) // An earlier build does not update it.

		s.Soon(voter.Start().Leads)
		s.Within(searchTime, late.Follows(voter))
		s.During(30*time.Second, sim.Not(isPaused(voter)))
	})
}

func TestHonestOnlyVoterDoesNotPauseAfterAFullDisk(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, late := absentLearner(s)
		voter.BreakDisk(sim.DiskFull)
		late.Start()
		s.During(time.Minute, sim.Not(isPaused(voter)))
		voter.Stop()
		voter.FixDisk()

		s.Soon(voter.Start().Leads)
		s.Within(searchTime, late.Follows(voter))
		s.During(30*time.Second, sim.Not(isPaused(voter)))
	})
}
