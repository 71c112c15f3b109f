package recovery

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet/consensus"
	"pace-node/internal/formation"
	"pace-node/internal/schedule/plan"
	"pace-node/internal/statedir"
	"pace-node/test/sim"
)

// backUp is pacectl backup, without the encryption.
func backUp(s *sim.Sim, m *sim.Machine) *statedir.Backup {
	part := sim.Ask(m, api.GetBackupPart, api.BackupRequest{})
	s.Equal(len(part.Bytes), part.Total)
	record, key, err := statedir.PeekKey(m.Dir)
	s.Must(err)
	return &statedir.Backup{Record: record, Seed: key.Seed(), State: part.Bytes, Epoch: m.View().Epoch()}
}

// restore is pacectl restore.
func restore(m *sim.Machine, b *statedir.Backup) error {
	_, err := statedir.Restore(m.Dir, statedir.Options{}, b, func(dir string) error {
		build := consensus.Build{Dir: dir, NodeID: b.Record.NodeID, FleetID: b.Record.FleetID, Epoch: b.Epoch + 1}
		return build.FromState(b.State)
	})
	return err
}

func TestRestoreOnAnotherMachine(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow(recoveredElsewhere)
		a, learner := s.Pair()
		removed, spare := a.AddLearner(), s.Start()
		s.Must(a.Remove(removed))
		s.Must(a.Write(9))
		backup := backUp(s, a)
		s.Must(a.Write(11))
		s.Soon(learner.Follows(a))
		a.Stop()
		spare.Stop()

		s.Must(restore(spare, backup))
		s.Equal(spare.Start().Key(), a.Key())
		s.Now(spare.Is(formation.Voter), spare.Leads, inEpoch(spare, 1), spare.Revokes(removed))
		s.Within(2*time.Minute, learner.Reports(recoveredElsewhere))
		s.Equal(learner.Written(), 11)

		follow(s, spare, learner)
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
		backup := backUp(s, a)
		a.HandOver(b)
		a.Stop()
		s.Must(b.Remove(a))
		s.Soon(learner.Revokes(a))
		b.Stop()
		c.Stop()

		spare := s.New()
		s.Must(restore(spare, backup))
		s.Soon(spare.Start().Leads)
		blocked := func() bool { return spare.StatusOf(learner).Configuration == plan.Blocked }
		s.Within(2*time.Minute, blocked)
		s.During(5*time.Minute, blocked, learner.Revokes(a), inEpoch(learner, 0))

		refusal := learner.Follow(spare, spare.Endpoint())
		s.Refused(refusal, "pacectl leave --force", "--follow="+spare.Key().String()+" --address=")
		s.Equal(strings.Contains(refusal.Error(), "--reset-identity"), false)
		s.Now(learner.Revokes(a))

		s.Must(learner.ForceLeave())
		s.During(time.Minute, sim.Not(learner.In(spare.FleetID())))
		s.Must(learner.Follow(spare, spare.Endpoint()))
		s.Soon(learner.Follows(spare), sim.Not(blocked))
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
		s.Contains(fmt.Sprint(restore(b, backUp(s, a))), "--reset-identity")
	})
}
