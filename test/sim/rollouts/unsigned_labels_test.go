package rollouts

import (
	"strings"
	"testing"
	"time"

	"pace-node/internal/executor/trust"
	"pace-node/internal/fleet"
	"pace-node/internal/machine/config"
	"pace-node/internal/planner"
	"pace-node/test/sim"
)

// withOldLabels runs a test in a fleet whose two learners have got a role before the first key. alder has no label.
func withOldLabels(t *testing.T, test func(s *site, alder, db, web *host)) {
	sim.Run(t, func(base *sim.Sim) {
		s := newSite(base, 1, 2)
		alder, db, web := s.hosts[0], s.hosts[1], s.hosts[2]
		for _, h := range s.hosts {
			s.Must(trust.Locate(h.Dir).Distrust(s.Context(), s.key.Public.Fingerprint()))
		}
		s.wantExit(s.pacectl("label", db.Name, "role=db", "site=New York"), 0)
		s.wantExit(s.pacectl("label", web.Name, "role=web"), 0)
		s.wantExit(s.pacectl("label", "--all", "--sign", "--yes"), config.ExitRefused)
		for _, h := range s.hosts {
			s.trust(h)
		}
		test(s, alder, db, web)
	})
}

// mislabel changes the fleet's copy of a label without a signature, as a restore can.
func (s *site) mislabel(h *host, key, value string) {
	edit := fleet.LabelEdit{Machines: []string{h.ID()}, Assign: map[string]string{key: value}}
	_, err := s.leader().API().Manager.Propose(s.Context(), fleet.Command{Payload: fleet.Label{LabelEdit: edit}, At: 1})
	s.Must(err)
}

func TestFirstBundleWaitsForLabelsThatAreOlderThanTheKey(t *testing.T) {
	withOldLabels(t, func(s *site, alder, db, web *host) {
		s.wantExit(s.startPush(v1), 1)
		s.wantState(planner.UpToDate, alder)
		s.wantRuns("v1", 1)
		s.wantState(planner.Blocked, db, web)
		s.until(patience, alder.Reports(labelsDiffer))
		s.Contains(s.status(db).ConfigurationError, "pacectl label --all --sign")

		s.label(s.key, 1, db.Name, "room=b12") // That signs no other label.
		s.wantExit(s.pacectl("label", "--all", "--sign", "--key="+s.key.File), config.ExitUsage)
		s.wantRuns("v1", 1)

		s.Contains(s.label(s.key, 0, "--all", "--sign"), "2 of 2")
		s.wantState(planner.UpToDate, s.hosts...)
		s.Equal(s.seenBy(db, "PACE_LABEL_site"), []string{"New_York"})
		s.Equal(s.seenBy(web, "PACE_LABEL_role"), []string{"web"})
		s.until(patience, alder.Clears(labelsDiffer))

		s.label(s.key, 0, "--all", "--sign")
		s.wantRuns("v1", 3)
	})
}

func TestDiffFailsUntilOldLabelsAreSigned(t *testing.T) {
	withOldLabels(t, func(s *site, _, db, web *host) {
		s.wantExit(s.startDiff(v1), 1)
		s.label(s.key, config.ExitUsage, "--sign", db.Name, "role=web")
		s.label(s.key, 0, "--sign", db.Name)
		s.wantExit(s.startDiff(v1), 1)

		s.label(s.key, 0, "--all", "--sign")
		s.wantExit(s.startDiff(v1), config.ExitDiffers)
		s.wantExit(s.startPush(v1), 0)
		s.wantRole(web, "web")
	})
}

// A leave that ends after a join clears the labels of the join's invite.
func TestRejoinedMachineWaitsForTheLabelsOfItsInvite(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		leader, birch := s.hosts[0], s.hosts[1]
		s.rollOut(v1)
		s.Must(birch.Leave())
		birch.Restart(birch.configure, joinWith(s.inviteAs("web").Invite))
		s.Soon(birch.Follows(leader.Machine))
		s.wantState(planner.Blocked, birch)
		s.wantExit(s.pacectl("apply", birch.Name), 1)
		s.wantRuns("v1", 2)

		s.label(s.key, 0, "--all", "--sign")
		s.wantRole(birch, "web")
	})
}

func TestMachineWithABundleAndOtherLabelsIsNotUpToDate(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		birch := s.hosts[1]
		s.rollOut(v1)
		s.mislabel(birch, "role", "db")
		s.wantOtherRole(birch, "")
		s.Equal(strings.Count(s.wantExit(s.pacectl("machines"), 0), "up to date"), 1)
		s.wantExit(s.startDiff(v1), 1)
		s.wantExit(s.pacectl("apply", birch.Name), 1)

		s.Contains(s.wantExit(s.startPush(v2), 1), "no role")
		s.wantRuns("v2", 2)            // A fix still arrives.
		s.wantExit(s.startPush(v2), 1) // No script runs for the same files, so nothing has improved.

		// Another label that is on its way hides nothing.
		s.wantExit(s.pacectl("rollout", "pause"), 0)
		s.label(s.key, 0, "--no-wait", birch.Name, "room=b12")
		s.Equal(s.status(birch).LabelMismatch.Keys, []string{"role"})
		s.Must(s.leader().Resume())

		s.label(s.key, 0, "--all", "--sign")
		s.wantRole(birch, "db")
		s.wantExit(s.startPush(v2), 0)
		s.wantExit(s.pacectl("apply", birch.Name), 0)
	})
}

func TestLabelsAreSignedForAnOfflineMachineThatHasNotReported(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		alder, laptop := s.hosts[0], s.hosts[1]
		s.rollOut(v1)
		s.mislabel(laptop, "role", "db")
		s.wantOtherRole(laptop, "")
		laptop.Stop()
		alder.Restart(alder.configure) // The leader forgets the machine's report.
		s.Soon(alder.Leads)
		s.wait(time.Minute)

		s.label(s.key, config.ExitDeferred, "--all", "--sign")
		laptop.Start()
		s.wantRole(laptop, "db")
	})
}
