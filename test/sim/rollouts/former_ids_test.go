package rollouts

import (
	"slices"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/test/sim"
)

// oldIDWarnings returns the commands with which the leader's status says to end the warnings about former ids.
func (s *site) oldIDWarnings() (remedies []string) {
	for _, problem := range sim.Ask(s.leader().Machine, api.GetOverview, api.None{}).Verdict.Problems {
		if problem.ID == conditions.OldID {
			remedies = append(remedies, problem.Remedy)
		}
	}
	return remedies
}

func TestStatusWarnsWhileAFormerIDIsSelected(t *testing.T) {
	runWithSecrets(t, 1, 1, func(s *safe) {
		voter, old := s.hosts[0], s.hosts[1]
		s.set(first, old.ID())
		special := change{name: "special", apply: s.read}
		s.push(special, old.ID())
		s.wantInstalled(special.name, old)

		// Each successor has another name.
		for range 2 {
			s.switchOff(old)
			successor := s.add()
			s.wantInstalled("reader", successor)
			s.replace(0, old.ID(), successor.ID())
			s.Equal(len(s.oldIDWarnings()), 2)
			old = successor
		}
		s.wantVerdict(voter, api.Warning, old.Name)

		s.restore(voter.Backup(), old)
		s.Equal(len(s.oldIDWarnings()), 2)
		s.resume()

		s.signs(0, append(s.suggested(s.wantExit(s.pacectl("status"), 0), "secret"), "--yes")...)
		s.Equal(s.oldIDWarnings(), []string{"pacectl push FOLDER --only=" + old.Name})
		s.wantExit(s.startPush(special, "--only="+old.Name, "--yes"), 0)
		s.Equal(old.password(), "long value")
		s.Equal(len(s.oldIDWarnings()), 0)
	})
}

func TestStatusWarnsOfAVotersIDAfterTwoRestores(t *testing.T) {
	runWithSecrets(t, 1, 0, func(s *safe) {
		voter := s.hosts[0]
		s.set(first, voter.ID())
		for range 2 {
			s.restore(voter.Backup())
			s.Equal(slices.Contains(s.oldIDWarnings(), "pacectl secret set password --to="+voter.ID()), true)
			s.wait(time.Minute)
		}
	})
}

func TestAdviceForAFormerIDWorksAfterAnotherRemoval(t *testing.T) {
	runWithSecrets(t, 1, 2, func(s *safe) {
		voter, old, gone := s.hosts[0], s.hosts[1], s.hosts[2]
		s.set(first, old.ID(), gone.ID())
		s.switchOff(old)
		s.switchOff(gone)
		sim.Ask(voter.Machine, api.Remove, api.RemoveRequest{ID: gone.ID()})

		successor := s.add()
		s.wantInstalled("reader", successor)
		advice := "secret set password --to=" + successor.ID()
		s.Contains(s.replace(0, old.ID(), successor.ID()), advice+"\n")
		s.Equal(s.oldIDWarnings(), []string{"pacectl " + advice})
	})
}
