package runs

import (
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/test/sim"
)

// logged returns the entries of one action in a voter's audit log.
func logged(voter *sim.Machine, did string) []api.AuditEntry {
	entries := sim.Ask(voter, api.GetFullAudit, api.None{}).Entries
	return slices.DeleteFunc(entries, func(e api.AuditEntry) bool { return e.Did != did })
}

func listed(machines ...*sim.Machine) (list []fleet.AuditMachine) {
	for _, m := range machines {
		list = append(list, fleet.AuditMachine{ID: m.ID(), Name: m.Name})
	}
	return list
}

func TestRunHasOneEntryAcrossBatchesAndLeaders(t *testing.T) {
	run(t, 3, 2, func(s *site) {
		s.takes = time.Minute
		job := s.job(s.Machines[1:4]...)
		job.Batch = 1
		s.during(job, "succeeded, succeeded, succeeded", 500*time.Millisecond, s.Machines[0].Crash)

		entries := logged(s.entry, "run")
		s.Equal(len(entries), 1)
		s.Equal(entries[0].Machines, listed(s.Machines[1:4]...))

		s.ends(s.job(s.entry), "succeeded") // Control: the same command again is another run.
		s.Equal(len(logged(s.entry, "run")), 2)
	})
}

func TestSenderCannotHideACommand(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		for i, padding := range []string{strings.Repeat(" ", 300), strings.Repeat("x", 15<<10), "\r\x1b[2K"} {
			job := s.job()
			job.Argv = []string{"sh", "-c", "echo " + padding + "; wipe"}
			s.ends(job, "succeeded")

			entry := logged(s.entry, "run")[i]
			s.Contains(entry.Full+entry.Detail, "; wipe")
			s.Equal(strings.Contains(entry.Detail, "; wipe") || strings.Contains(entry.Detail, "[cut"), true)
		}
		s.started("m00 m00 m00")

		job := s.job()
		job.Argv = []string{"sh", "-c", strings.Repeat("x", fleet.MaxAuditText) + "; wipe"}
		_, err := job.Run(s.Context())
		s.Refused(err)
		s.started("")
	})
}
