package rollouts

import (
	"strings"
	"testing"

	"pace-node/internal/machine/config"
)

func TestSpacesAndUnicodeFormsMakeNoOtherLabel(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		h := s.hosts[1]
		s.wantExit(s.startPush(change{name: "first"}), 0)
		s.label(s.key, 0, h.ID(), " role = Malmo\u0308 ")
		s.wantRole(h, "Malmö")
		s.wantExit(s.startPush(change{name: "second"}, "--only=role=Malmö\u00a0", "--yes"), 0)
	})
}

func TestPushDoesNotSilentlyMissAStoredLabelWithASpace(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		clean, spaced := s.hosts[0], s.hosts[1]
		s.wantExit(s.startPush(change{name: "first"}), 0)
		s.assign(clean, "db")
		s.assign(spaced, "db ")
		s.wantRole(spaced, "db_")
		s.Equal(strings.Contains(s.wantExit(s.pacectl("machines", "role=db", "--json"), 0), spaced.ID()), true)

		output := s.wantExit(s.startPush(change{name: "second"}, "--only=role=db", "--yes"), config.ExitUsage)
		_, advice, _ := strings.Cut(output, "run: pacectl")
		_, advice, _ = strings.Cut(advice, " label ")
		s.label(s.key, 0, strings.Fields(advice)[:2]...)
		s.wantExit(s.startPush(change{name: "second"}, "--only=role=db", "--yes"), 0)
		s.wantRole(spaced, "db")
	})
}
