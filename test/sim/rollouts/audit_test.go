package rollouts

import (
	"testing"
	"time"
)

func TestCommandForManyMachinesHasOneAuditEntry(t *testing.T) {
	run(t, 1, 3, func(s *site) {
		s.Allow("own-key-revoked")
		s.rollOut(v1)
		for _, args := range [][]string{
			{"apply", "learner"},
			{"label", "learner", "tier=gold", "--key=" + s.key.File},
			{"hold", "learner"},
			{"release", "learner"},
			{"remove", "learner", "--yes"},
		} {
			before := s.leader().View().Revision()
			s.wantExit(s.pacectl(args...), 0)
			s.wait(time.Second)

			if entries := s.leader().View().AuditAfter(before); len(entries) != 1 || len(entries[0].Machines) != 3 {
				s.Errorf("%s added %+v", args, entries)
			}
		}
		s.Contains(s.wantExit(s.pacectl("log", s.hosts[2].Name), 0), s.hosts[1].Name, s.hosts[3].Name)
	})
}
