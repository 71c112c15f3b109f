package recovery

// These tests show that a recovery gives nothing back to a key that was removed.

import (
	"os"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli/workstation"
	"pace-node/internal/executor/trust"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/statedir"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

// removal is a fleet that has removed mallory's key and her learner after its backup, and has then lost its voter.
type removal struct {
	*shops
	mallory, bob  bundletest.Key
	before, after signed.Chain // the signer list in the backup, and after the removal
	backup        *sim.Backup
	thief, honest *sim.Machine
}

func newRemoval(s *sim.Sim) *removal {
	s.Allow("")
	x := &removal{shops: newShops(s), mallory: bundletest.NewKey(s.T), bob: bundletest.NewKey(s.T)}
	x.thief = x.addLearner(x.voter)
	x.honest = x.addLearner(x.voter)
	x.before = x.signers(nil, []signed.Key{x.ops.Public, x.mallory.Public, x.bob.Public})
	x.publish(x.before)
	x.backup = x.voter.Backup()

	x.thief.Stop()
	s.Must(x.voter.Remove(x.thief))
	x.after = x.signers(x.before, nil, x.mallory.Public)
	x.publish(x.after)
	x.voter.Crash()

	x.recoverAlone(x.thief.Start())
	return x
}

// attack has mallory confirm her own machine, with a signer list of her own in which she has removed ops.
func (x *removal) attack(serial int64) {
	x.Helper()
	removed := map[string]int64{x.ops.Public.Fingerprint(): time.Now().Unix()}
	fork, err := x.before.Sign(x.thief.FleetID(), nil, removed, x.mallory.Signer)
	x.Must(err)
	x.show(x.thief, x.thief.Confirmation(x.mallory, serial), fork.Signed()...)
}

// useWorkstation gives the commands a workstation that remembers this signer list.
func (x *shops) useWorkstation(chain signed.Chain) {
	x.Helper()
	for _, name := range []string{"HOME", "XDG_CONFIG_HOME", "AppData"} {
		x.Setenv(name, x.TempDir())
	}
	x.Must(workstation.Update(func(state *workstation.State) error {
		state.Fleets[chain.Latest().Fleet] = workstation.Fleet{Signers: chain.Signed()}
		return nil
	}))
}

func trusts(m *sim.Machine, key bundletest.Key) sim.Check {
	return func() bool {
		keys, _ := trust.Locate(m.Dir).Keys()
		return signed.IndexKey(keys, key.Public.Fingerprint()) >= 0
	}
}

func TestARemovedSignerCannotTakeARestoredVoter(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newRemoval(s)
		s.Must(trust.Locate(x.thief.Dir).Distrust(s.Context(), x.ops.Public.Fingerprint())) // It does not obey ops.
		x.attack(time.Now().Unix())
		voter := s.New().Trust(x.ops.Public)
		voter.Addr = x.voter.Addr
		s.Must(voter.Restore(x.backup))
		s.Soon(voter.Start().Leads)
		s.During(searchTime, voter.Leads, sim.Not(trusts(voter, x.mallory)))
		s.Now(x.refuses(voter, x.thief, ""))

		// The confirmation brings the removal back. Her date does not help her, and neither does the resume.
		x.useWorkstation(x.after)
		x.mustConfirm(config.ExitFailed, voter, "--force")
		x.attack(time.Now().AddDate(0, 0, 1).Unix())
		s.Must(voter.Resume())
		s.Soon(trusts(voter, x.bob))
		voter.Restart()
		s.Within(searchTime, x.honest.Follows(voter), x.refuses(voter, x.thief, "removed"))
		s.Now(voter.Leads, sim.Not(trusts(voter, x.mallory)))

		x.show(x.thief, x.thief.Confirmation(x.bob, time.Now().Unix())) // control
		s.Within(searchTime, sim.Not(voter.Leads))
	})
}

// The spare was a member until before the removal, so an earlier signer list has given it mallory's key.
func TestARestoreForgetsTheKeysOfAnEarlierList(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		spare, mallory := x.addLearner(x.voter), bundletest.NewKey(s.T)
		x.publish(x.signers(nil, []signed.Key{x.ops.Public, mallory.Public}))
		backup := x.voter.Backup()
		s.Must(spare.Leave())
		spare.Stop()
		x.voter.Crash()

		s.Must(spare.Restore(backup))
		s.Soon(spare.Trust(x.ops.Public).Start().Leads)
		s.During(time.Minute, sim.Not(trusts(spare, mallory)))

		s.Must(spare.Confirm(x.ops)) // control
		s.Must(spare.Resume())
		s.Soon(trusts(spare, mallory))
	})
}

// The operator has confirmed birch after the backup. A thief has birch's disk, and so that confirmation.
func TestARestoredVoterObeysOnlyAConfirmationFromAfterTheRestore(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		birch := x.addLearner(x.voter)
		backup := x.voter.Backup()
		takeOver(s, birch, x.voter)
		s.Must(birch.Confirm(x.ops))
		time.Sleep(time.Minute)

		voter := x.restoreAt(x.voter.Addr, backup)
		x.show(birch, birch.Confirmation(x.ops, time.Now().Add(-time.Second).Unix()))
		s.During(searchTime, unmoved(voter))
		s.Now(x.refuses(voter, birch, "restore"))
		x.show(birch, birch.Confirmation(x.ops, time.Now().AddDate(0, 0, 1).Unix())) // from a clock that was ahead
		s.During(searchTime, unmoved(voter))

		x.show(birch, birch.Confirmation(x.ops, time.Now().Unix())) // control
		s.Within(searchTime, voter.WaitsAt(birch))
	})
}

// missRemoval acts as if the honest machine's executor had failed to take the removal.
// Only the machine's copy of the fleet's state has the removal then.
func (x *removal) missRemoval() {
	for _, name := range []string{terms.SignersFile, terms.TrustedKeysFile, terms.KeyHistoryFile} {
		fromBeforeRemoval, err := os.ReadFile(x.thief.Path(name))
		x.Must(err)
		x.Must(os.WriteFile(x.honest.Path(name), fromBeforeRemoval, 0o600))
	}
	x.Now(trusts(x.honest, x.mallory))
}

func TestAMachineAppliesItsOwnSignerListBeforeAnOfferedOne(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newRemoval(s)
		x.missRemoval()

		x.attack(time.Now().Unix())
		s.Within(searchTime, x.refuses(x.honest, x.thief, "removed"))

		x.show(x.thief, x.thief.Confirmation(x.bob, time.Now().Unix())) // control
		s.Within(searchTime, x.honest.Follows(x.thief))
	})
}

func TestAnUnreadableKeyHistoryDoesNotHelpARemovedSigner(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newRemoval(s)
		x.missRemoval()
		history := x.honest.Path(terms.KeyHistoryFile)
		s.Must(os.Rename(history, history+".away"))
		s.Must(os.Mkdir(history, 0o700)) // Not even root can read a folder as a file.

		x.attack(time.Now().Unix())
		s.During(searchTime, sim.Not(x.honest.Follows(x.thief)))
		s.Now(x.refuses(x.honest, x.thief, terms.KeyHistoryFile))

		s.Must(os.Remove(history))
		s.Must(os.Rename(history+".away", history))
		x.show(x.thief, x.thief.Confirmation(x.bob, time.Now().Unix())) // control
		s.Within(searchTime, x.honest.Follows(x.thief))
	})
}

// The learner has saved a confirmation, and has not reached its voter yet. The signer may have been removed since.
func TestASavedConfirmationWaitsWhileTheKeysAreUnreadable(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("")
		x := newShops(s)
		birch, learner := x.addLearner(x.voter), x.addLearner(x.voter)
		takeOver(s, birch, x.voter)

		keysFile := learner.Path(terms.TrustedKeysFile)
		keys, err := os.ReadFile(keysFile)
		s.Must(err)
		s.Must(os.WriteFile(keysFile, []byte("half of a key"), 0o600))
		s.Must(learner.API().Manager.SaveSuccession(func(saved *statedir.Succession) error {
			saved.Confirmation = birch.Confirmation(x.ops, time.Now().Unix())
			saved.VoterToFollow = &statedir.VoterToFollow{
				Key: birch.Key(), Confirmed: true, Endpoints: []string{birch.Endpoint()},
			}
			return nil
		}))
		s.During(time.Minute, sim.Not(learner.Follows(birch)))

		s.Must(os.WriteFile(keysFile, keys, 0o600)) // control
		s.Within(searchTime, learner.Follows(birch))
	})
}

func TestRemovingASignerRevivesNoEarlierConfirmation(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("")
		x := newShops(s)
		birch, cedar, bob := x.addLearner(x.voter), x.addLearner(x.voter), bundletest.NewKey(s.T)
		learner := x.addLearner(x.voter)
		list := x.signers(nil, []signed.Key{x.ops.Public, bob.Public})
		x.publish(list)
		confirm := func(m *sim.Machine, key bundletest.Key, serial int64) {
			s.Must(m.Do(api.ConfirmRecovery.With(api.ConfirmRequest{Signed: m.Confirmation(key, serial)})))
			s.Within(searchTime, allFollow(m, learner))
		}

		// The clock of ops is a day ahead, so bob must sign above it.
		tomorrow := time.Now().AddDate(0, 0, 1).Unix()
		takeOver(s, birch, x.voter)
		confirm(birch, x.ops, tomorrow)
		s.Within(searchTime, cedar.Follows(birch))
		takeOver(s, cedar, birch)
		confirm(cedar, bob, tomorrow+1)
		s.Must(cedar.Remove(birch))
		x.voter = cedar
		x.publish(x.signers(list, nil, bob.Public))

		s.Must(trust.Locate(birch.Dir).Distrust(s.Context(), bob.Public.Fingerprint())) // It is the thief's now.
		birch.Start()
		s.During(searchTime, cedar.Leads, unmoved(cedar), unmoved(learner))
		s.Now(x.refuses(cedar, birch, "newer"))

		x.show(birch, birch.Confirmation(x.ops, tomorrow+2)) // control
		s.Within(searchTime, sim.Not(cedar.Leads))
	})
}

// The workstation has missed mallory's removal, and so has the backup.
func TestAWorkstationSignsAtMostAYearAhead(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newRemoval(s)
		x.attack(signed.MaxConfirmationSerial - 1)
		x.useWorkstation(x.before)
		voter := x.restoreAt(x.voter.Addr, x.backup)

		_, output := x.confirm(voter, voter, "--force")
		confirmed, err := signed.ReadConfirmation(voter.API().Manager.Status().Confirmation)
		s.Must(err)
		s.Equal(confirmed.Serial < time.Now().AddDate(1, 0, 2).Unix(), true)
		s.Contains(output, x.mallory.Public.Fingerprint())
		s.Now(x.honest.Follows(voter))
	})
}

// The workstation that confirms has missed mallory's removal, so only the machines know of it.
func TestALostRemovalIsNamedAndKeepsThePause(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newRemoval(s)
		x.thief.Stop()
		x.useWorkstation(x.before)
		voter := x.restoreAt(x.voter.Addr, x.backup)
		s.Contains(x.mustConfirm(config.ExitDeferred, voter), x.mallory.Public.Fingerprint(), "trust --fleet")
		s.Refused(voter.Resume(), x.mallory.Public.Fingerprint())
		endPause := api.SetRequest{Name: fleet.SettingRolloutPaused, Value: "false"}
		s.Refused(voter.Do(api.Set.With(endPause)), x.mallory.Public.Fingerprint())

		x.thief.Start()
		x.attack(time.Now().Unix())
		s.Within(searchTime, x.refuses(voter, x.thief, "does not trust"))

		request := api.SignersRequest{Signed: x.after.Latest().Signed, Restore: true} // as pacectl trust --fleet does
		s.Must(voter.Do(api.AddSigners.With(request)))
		s.Must(voter.Resume())
		s.Soon(trusts(voter, x.bob), sim.Not(trusts(voter, x.mallory)))
	})
}

// Before the confirmation, neither a workstation nor a machine can have told the voter of mallory's removal.
func TestARestoredVoterResumesOnlyOnceItIsConfirmed(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newRemoval(s)
		x.thief.Stop()
		voter := x.restoreAt(x.voter.Addr, x.backup)
		s.Refused(voter.Resume(), "--confirm="+voter.Key().String())
		endPause := api.SetRequest{Name: fleet.SettingRolloutPaused, Value: "false"}
		s.Refused(voter.Do(api.Set.With(endPause)), "--confirm")

		// Another leader cannot end the restore either.
		other := x.addLearner(voter)
		s.Must(voter.Promote(other))
		s.Soon(other.VotesWith(voter))
		voter.HandOver(other)
		s.Must(other.Resume())
		s.During(time.Minute, sim.Not(trusts(voter, x.mallory)), sim.Not(trusts(voter, x.bob)))

		x.useWorkstation(x.after) // control
		s.Must(other.Do(api.Pause.With(api.None{})))
		x.mustConfirm(config.ExitDeferred, other)
		s.Within(searchTime, func() bool { return voter.API().Manager.CheckRestoreConfirmed() == nil })
		s.Must(other.Resume())
		s.Within(searchTime, trusts(voter, x.bob), sim.Not(trusts(voter, x.mallory)))
	})
}

// Only one machine knows of mallory's removal. It is off when the leader restarts.
func TestAReportedRemovalOutlastsTheLeader(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newRemoval(s)
		x.thief.Stop()
		x.useWorkstation(x.before)
		voter := x.restoreAt(x.voter.Addr, x.backup)
		x.mustConfirm(config.ExitDeferred, voter)

		x.honest.Stop()
		voter.Restart()
		s.Soon(voter.Leads)
		s.Refused(voter.Resume(), x.mallory.Public.Fingerprint(), x.honest.Name)
		s.Contains(sim.Ask(voter, api.GetOverview, api.None{}).Recovery.Summary(), x.mallory.Public.Fingerprint())

		request := api.SignersRequest{Signed: x.after.Latest().Signed, Restore: true} // as pacectl trust --fleet does
		s.Must(voter.Do(api.AddSigners.With(request)))
		s.Must(voter.Resume())
		s.Soon(trusts(voter, x.bob), sim.Not(trusts(voter, x.mallory)))
	})
}

func TestInventedRemovalsAreLimitedAndEndWithTheirMachine(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("")
		x := newShops(s)
		liar := x.addLearner(x.voter)
		backup := x.voter.Backup()

		// The liar follows a signer list that the restored fleet will never get.
		var keys []signed.Key
		for range 3 * fleet.MaxLostRemovals {
			keys = append(keys, bundletest.NewKey(s.T).Public)
		}
		added := x.signers(nil, append([]signed.Key{x.ops.Public}, keys...))
		x.publish(added)
		x.publish(x.signers(added, nil, keys...))
		x.voter.Crash()

		voter := x.restoreAt(x.voter.Addr, backup)
		s.Must(voter.Confirm(x.ops))
		saved := func() int { return len(strings.Fields(voter.Entry(liar).LostRemovals)) }
		s.Within(searchTime, func() bool { return saved() == fleet.MaxLostRemovals })
		revision := voter.View().Revision()
		s.During(time.Minute, func() bool { return voter.View().Revision() < revision+5 })

		liar.Stop()
		voter.Restart()
		s.Soon(voter.Leads)
		s.Refused(voter.Resume(), liar.Name)
		s.Must(voter.Remove(liar))
		s.Must(voter.Resume())
	})
}
