package recovery

import (
	"fmt"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet/consensus"
	"pace-node/internal/join/formation"
	"pace-node/internal/statedir"
	"pace-node/internal/wire"
	"pace-node/test/sim"
)

// backUp is pacectl backup, without the encryption.
func backUp(s *sim.Sim, m *sim.Machine) *statedir.Backup {
	part := sim.Document[api.BackupPart](m, wire.StatusRequest{What: "backup"})
	s.Equal(len(part.Bytes), part.Total)
	record, key, err := statedir.PeekKey(m.Dir)
	s.Must(err)
	return &statedir.Backup{Record: record, Seed: key.Seed(), State: part.Bytes, Epoch: part.Epoch}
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

func TestBackupIsOnlyForAVotersAdministrator(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		fetch := func(m *sim.Machine, from api.Peer) error {
			_, err := m.API().Status(s.Context(), from, wire.StatusRequest{What: "backup"})
			return err
		}
		a := s.Founder()
		s.Refused(fetch(a, sim.Admin))
		b := a.AddLearner()
		s.Refused(fetch(b, sim.Admin), a.Name)
		s.Refused(fetch(a, a.Peer()))
		s.Must(fetch(a, sim.Admin))

		b.Stop()
		s.Contains(fmt.Sprint(restore(b, backUp(s, a))), "--reset-identity")
	})
}
