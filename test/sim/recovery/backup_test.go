package recovery

import (
	"fmt"
	"testing"

	"pace-node/internal/api"
	"pace-node/internal/formation"
	"pace-node/test/sim"
)

func TestRestoreOnAnotherMachine_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow(recoveredElsewhere)
		a, learner := s.Pair()
		removed, spare := a.AddLearner(), s.Start()
		s.Must(a.Remove(removed))
		s.Must(a.Write(9))
		backup := a.Backup()
		s.Must(a.Write(11))
		s.Soon(learner.Follows(a))
		a.Stop()
		spare.Stop()

		s.Must(spare.Restore(backup))
		s.Now(spare.Start().Revokes(a), sim.Not(spare.Lists(a)))
		s.Now(spare.Is(formation.Voter), spare.Leads, inEpoch(spare, 1), spare.Revokes(removed))
		s.Equal(learner.Written(), 11)

		s.Must(learner.Follow(spare, spare.Endpoint()))
		s.Soon(learner.Follows(spare), learner.Revokes(a))
		s.Equal(learner.Written(), 9)
		spare.Restart()
		s.Soon(learner.Follows(spare))
	})
}

func TestRestoreOfAVoterThatWasRemovedLater(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("") // A fleet that has lost its voters has reason to warn.
		a, b, c := s.ThreeVoters()
		learner := a.AddLearner()
		backup := a.Backup()
		a.HandOver(b)
		a.Stop()
		s.Must(b.Remove(a))
		s.Soon(learner.Revokes(a))
		b.Stop()
		c.Stop()

		spare := s.New()
		s.Must(spare.Restore(backup))
		s.Soon(spare.Start().Leads)
		s.Must(learner.Follow(spare, spare.Endpoint()))
		s.Soon(learner.Follows(spare), learner.Revokes(a))
	})
}

func TestBackupIsOnlyForAVotersAdministrator(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		backup := api.GetBackupPart.With(api.BackupRequest{})
		a := s.Founder()
		s.Refused(a.Do(backup))
		b := a.AddLearner()
		s.Refused(b.Do(backup), a.Name)
		s.Refused(a.Connect(b.PrivateKey(), b.Addr).Do(backup))
		s.Must(a.Do(backup))

		b.Stop()
		s.Contains(fmt.Sprint(b.Restore(a.Backup())), "--reset-identity")
	})
}
