package recovery

// These tests are about fleets that have no signing key and no bundle, but only the work queue.

import (
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor/trust"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

// restoreWithoutKey loses a voter, and restores its backup on a new machine that trusts no key.
func restoreWithoutKey(s *sim.Sim, lost *sim.Machine, backup *sim.Backup) *sim.Machine {
	s.Helper()
	s.Allow(recoveredElsewhere, "fleet-unreachable")
	lost.Crash()
	voter := s.New(sim.Provisioner)
	s.Must(voter.Restore(backup))
	s.Soon(voter.Start().Leads)
	return voter
}

// followAndReport runs pacectl recover --follow on m, and waits until the leader knows what m has.
func followAndReport(s *sim.Sim, leader, m *sim.Machine) {
	s.Helper()
	unreported := func() int { return sim.Ask(leader, api.GetOverview, api.None{}).Recovery.Unreported }
	time.Sleep(5 * time.Second) // The leader first asks itself.
	before := unreported()
	follow(s, leader, m)
	s.Within(searchTime, func() bool { return unreported() < before })
}

func TestARestoredFleetWithoutAKeyResumes(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		old := s.Founder(sim.Provisioner)
		worker, asleep := old.AddLearner(), old.AddLearner()
		asleep.Stop()
		voter := restoreWithoutKey(s, old, old.Backup())
		s.Refused(voter.Resume(), "--follow="+voter.Key().String())

		followAndReport(s, voter, worker)
		// The machine that is off may have been removed after the backup.
		s.Contains(sim.Ask(voter, api.Resume, api.ResumeRequest{}).Text, "1 machine has not reported")
		s.Within(searchTime, voter.ProvisionedBy(voter), worker.ProvisionedBy(voter))

		// A later pause has nothing to do with the restore.
		worker.Stop()
		s.Must(voter.Do(api.Pause.With(api.None{})))
		s.Must(voter.Resume())
	})
}

func TestARestoredVoterThatIsAloneResumesWithoutAKey(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		old, gone := s.Pair(sim.Provisioner)
		gone.Stop()
		voter := restoreWithoutKey(s, old, old.Backup())
		s.Must(voter.Remove(gone))
		s.Must(voter.Resume())
	})
}

// The backup knows of no key, so it also lacks any removal of one.
func TestAKeyFromAfterTheBackupStillNeedsAConfirmation(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		ops := bundletest.NewKey(s.T)
		old, worker := s.Pair(sim.Provisioner)
		backup := old.Backup()
		worker.Trust(ops.Public)
		voter := restoreWithoutKey(s, old, backup)
		s.Refused(voter.Resume())

		followAndReport(s, voter, worker)
		s.Refused(voter.Resume(), "--confirm="+voter.Key().String())

		s.Must(voter.Trust(ops.Public).Confirm(ops)) // control
		s.Must(voter.Resume())
	})
}

// lostRemoval is a fleet that got its first key after its backup, and then removed mallory's.
// It was restored, and has resumed without a key. Only witness, which is off, knows of the removal.
type lostRemoval struct {
	*shops
	mallory, bob     bundletest.Key
	before, after    signed.Chain // the signer list with mallory, and without her
	keyless, witness *sim.Machine
}

func resumeAfterLostRemoval(s *sim.Sim) *lostRemoval {
	s.Allow("")
	old, keyless := s.Pair()
	x := &lostRemoval{shops: &shops{Sim: s, ops: bundletest.NewKey(s.T), voter: old}, keyless: keyless}
	x.witness = old.AddLearner()
	backup := old.Backup()

	x.mallory = bundletest.NewKey(s.T)
	x.bob = bundletest.NewKey(s.T)
	old.Trust(x.ops.Public)
	x.witness.Trust(x.ops.Public)
	x.before = x.signers(nil, []signed.Key{x.ops.Public, x.mallory.Public, x.bob.Public})
	x.after = x.signers(x.before, nil, x.mallory.Public)
	for _, list := range x.after {
		s.Must(old.Do(api.AddSigners.With(api.SignersRequest{Signed: list.Signed})))
	}
	s.Soon(trusts(x.witness, x.bob), sim.Not(trusts(x.witness, x.mallory)))
	x.witness.Stop()

	x.voter = restoreWithoutKey(s, old, backup)
	followAndReport(s, x.voter, keyless)
	s.Must(x.voter.Resume())
	return x
}

func TestAResumeWithoutAKeyLetsNoRemovedSignerBackIn(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := resumeAfterLostRemoval(s)
		voter := x.voter

		// A workstation that has missed the removal confirms the voter, and brings its old list.
		voter.Trust(x.ops.Public)
		x.useWorkstation(x.before)
		x.confirm(voter, voter)
		s.Equal(len(voter.View().Signers()), 1)
		voter.Restart()
		s.During(2*time.Minute, sim.Not(trusts(voter, x.mallory)))

		// The voter needs another resume, which waits for the removal.
		s.Within(searchTime, x.witness.Start().Follows(voter), func() bool { return newerData(voter) != "" })
		s.Must(voter.Do(api.Pause.With(api.None{})))
		x.confirm(voter, voter)
		s.Refused(voter.Resume(), x.mallory.Public.Fingerprint())

		s.Must(voter.Do(api.AddSigners.With(api.SignersRequest{Signed: x.after.Latest().Signed, Restore: true})))
		s.Must(voter.Resume()) // control
		s.Soon(trusts(voter, x.bob), sim.Not(trusts(voter, x.mallory)))
	})
}

// label is pacectl label without a key. An empty value removes the label.
func label(s *sim.Sim, leader, m *sim.Machine, key, value string) {
	s.Helper()
	edit := fleet.LabelEdit{Machines: []string{m.ID()}, Assign: map[string]string{key: value}}
	if value == "" {
		edit = fleet.LabelEdit{Machines: edit.Machines, Remove: []string{key}}
	}
	s.Must(leader.Do(api.Label.With(api.LabelRequest{Unsigned: edit})))
}

func newerData(leader *sim.Machine) string {
	return sim.Ask(leader, api.GetOverview, api.None{}).Recovery.Summary()
}

func TestLostLabelsAreNamedWithoutABundle(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		old := s.Founder(sim.Provisioner)
		worker, behind := old.AddLearner(), old.AddLearner()
		behind.Stop()
		label(s, old, behind, "zone", "new") // control: the backup has this, and the machine does not
		label(s, old, worker, "site", "oslo")
		label(s, old, worker, "role", "db")
		label(s, old, worker, "env", "prod")
		backup := old.Backup()
		label(s, old, worker, "site", "paris")
		label(s, old, worker, "role", "")
		label(s, old, worker, "rack", "7")
		s.Soon(sim.Agree(old, worker))

		voter := restoreWithoutKey(s, old, backup)
		followAndReport(s, voter, behind.Start())
		followAndReport(s, voter, worker)
		on := " (" + worker.Name + ")"
		all := "label rack" + on + ", label role" + on + ", label site" + on
		s.Equal(newerData(voter), all)

		// Neither a second --follow nor a restart makes the machine forget.
		follow(s, voter, worker)
		worker.Restart()
		voter.Restart()
		s.Within(searchTime, voter.Leads, func() bool { return newerData(voter) == all })

		label(s, voter, worker, "site", "paris")
		label(s, voter, worker, "role", "db") // The operator prefers the old value.
		s.Equal(newerData(voter), "label rack"+on)

		s.Contains(sim.Ask(voter, api.Resume, api.ResumeRequest{}).Text, "label rack")
		s.Equal(newerData(voter), "")
	})
}

func TestAnInvitesLabelIsNotNewerThanAnUnsignedChange(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow(recoveredElsewhere, "fleet-unreachable")
		old, heir := s.Pair()
		changed, forgotten := old.AddLearner(), old.AddLearner()
		for _, m := range []*sim.Machine{changed, forgotten} { // as pacectl join does with an invite's labels
			s.Must(trust.Locate(m.Dir).ExpectLabels(old.FleetID(), map[string]string{"site": "rome"}))
		}
		label(s, old, changed, "site", "paris")
		s.Soon(sim.Agree(old, heir, changed, forgotten))

		takeOver(s, heir, old)
		followAndReport(s, heir, changed)
		s.Equal(newerData(heir), "")

		followAndReport(s, heir, forgotten) // control: the fleet lacks this machine's label
		s.Equal(newerData(heir), "label site ("+forgotten.Name+")")
		label(s, heir, forgotten, "site", "bern")
		s.Equal(newerData(heir), "")
	})
}

func TestAMistakenFollowCanBeUndoneWithoutAKey(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow(recoveredElsewhere, "fleet-unreachable", "provisioning-paused")
		old, wrong := s.Pair()
		worker := old.AddLearner()
		(&shops{Sim: s}).recoverAlone(wrong)
		s.Must(old.Write(11))
		follow(s, wrong, old, worker)
		s.Equal(old.Written() == 11, false)

		s.Refused(worker.Follow(worker, ""), "own key") // It never was a voter.
		s.Must(old.Follow(old, ""))
		s.Now(old.Leads)
		follow(s, old, wrong, worker)
		s.Soon(sim.Agree(old, wrong, worker))
		s.Equal(worker.Written(), 11)
	})
}

func TestAConfirmationWithoutAKeyNamesTheOtherWay(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		for _, name := range []string{"HOME", "USERPROFILE", "XDG_CONFIG_HOME", "AppData"} {
			s.Setenv(name, s.TempDir())
		}
		s.Setenv("SSH_AUTH_SOCK", "")
		voter, _ := s.Pair()
		_, output := (&shops{Sim: s}).pacectl(voter, "recover", "--confirm="+voter.Key().String())
		s.Contains(output, "--follow")
	})
}

// A voter that was promoted after the resume has all secrets, and takes any list that a key of its own has signed.
func TestAWorkstationSendsNoListThatLacksAReportedRemoval(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := resumeAfterLostRemoval(s)
		s.Must(x.voter.Promote(x.keyless.Trust(x.ops.Public)))
		followAndReport(s, x.voter, x.witness.Start())

		x.useWorkstation(x.before)
		x.confirm(x.voter.Trust(x.ops.Public), x.voter)
		_, output := x.pacectl(x.voter, "trust", "--fleet")
		s.Contains(output, x.mallory.Public.Fingerprint())
		s.During(time.Minute, sim.Not(trusts(x.keyless, x.mallory)))

		// Control: if the workstation that removed her is lost, another one can remove her again.
		x.pacectl(x.voter, "trust", "--fleet", "--remove", x.mallory.Public.Fingerprint(), "--key="+x.ops.File)
		s.Soon(trusts(x.keyless, x.bob), sim.Not(trusts(x.keyless, x.mallory)))
	})
}
