package rollouts

import (
	"testing"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

// stopAsOlderVersion stops h, and makes the fleet believe that h has run a version with the format before this one.
func (s *site) stopAsOlderVersion(h *host) {
	h.Stop()
	m := s.leader().Entry(h.Machine)
	_, err := s.leader().Propose(s.Context(), fleet.Command{Payload: fleet.Announce{
		ID: m.ID, Name: m.Name, Platform: m.Platform,
		Version: m.Version, Format: fleet.Format - 1, Endpoints: m.Endpoints,
	}})
	s.Must(err)
}

// A revert installs the previous version again, which could not read a newer format.
func TestFleetKeepsItsFormatWhileAnUpgradeMayRevert(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		leader, last := s.hosts[0], s.hosts[1]
		s.rollOut(v1)
		last.slowDown(time.Minute)
		s.push(v2)
		s.Equal(s.waitForStart(v2.name, 1), last)

		s.stopAsOlderVersion(last)
		last.Start()
		s.wait(30 * time.Second)
		s.Equal(s.status(last).Configuration, planner.Applying)
		s.Equal(leader.View().WriteFormat(), fleet.Format-1)

		s.wantState(planner.UpToDate, last)
		s.until(time.Minute, func() bool { return leader.View().WriteFormat() == fleet.Format })
	})
}
