package compat

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli/workstation"
	"pace-node/internal/executor"
	"pace-node/internal/executor/client"
	"pace-node/internal/executor/trust"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/membership/invite"
	"pace-node/test/sim"
)

func TestEarlierVersions(t *testing.T) {
	folders, _ := filepath.Glob(filepath.Join("testdata", "[0-9]*"))
	if len(folders) == 0 {
		t.Fatal("testdata has no version; run: make freeze VERSION=1.2.3")
	}
	for _, folder := range folders {
		t.Run(filepath.Base(folder), func(t *testing.T) { checkFolder(t, folder) })
	}
}

// thawed is a site with copies of a version's state directories. No machine runs yet.
type thawed struct {
	*site
	shown
}

func checkFolder(t *testing.T, folder string) {
	check := func(name string, f func(thawed)) {
		sim.Sub(t, name, func(base *sim.Sim) { f(thaw(base, folder)) })
	}
	check("state", thawed.checkState)
	check("applied bundles", thawed.checkAppliedBundles)
	check("history", thawed.checkHistory)
	check("backup", thawed.checkBackup)
	check("bundle", thawed.checkBundle)
	check("invite", thawed.checkInvite)
	check("workstation", thawed.checkWorkstation)
	if hasPool(folder) {
		check("pool", thawed.checkPool)
	}
}

func thaw(base *sim.Sim, folder string) thawed {
	s := thawed{site: newSite(base, folder)}
	s.Must(json.Unmarshal(s.read(shownFile), &s.shown))
	for i, name := range machineFiles {
		s.Machines[i].SetDisk(s.readDisk(name))
	}
	time.Sleep(time.Until(s.At.Add(24 * time.Hour)))
	return s
}

func (s thawed) startFleet() {
	s.Helper()
	s.voter.Start()
	s.secondVoter.Start()
	s.lead()
	if !s.learner.Running() {
		s.learner.Start()
	}
	s.Within(patience, s.secondVoter.VotesWith(s.voter), s.learner.Follows(s.voter))
}

func (s thawed) stillShows(today, old any) {
	s.Helper()
	if part := lacks(today, old); part != "" {
		s.Errorf("this version does not show %s", part)
	}
}

// checkState shows that an upgrade changes nothing, and that the fleet goes on.
func (s thawed) checkState() {
	s.learner.Start()
	s.stillShows(s.learnersOwn(), s.Documents["learner"])

	s.startFleet()
	time.Sleep(5 * time.Minute)
	s.stillShows(s.documents(), s.Documents)
	for _, m := range s.Machines {
		s.Equal(s.applied(m), []string{})
	}

	// The voter still has the file of each push.
	for _, pushed := range s.voter.Fleet().Rollout.History {
		sim.Ask(s.voter, api.GetSignature, api.PushRef{Number: pushed.Number})
	}
	s.Must(s.voter.Write(11))
	s.Within(patience, s.secondVoter.VotesWith(s.voter), s.learner.Follows(s.voter))
	s.Equal(s.learner.Written(), 11)
}

// checkHistory shows that each attempt and run that the learner has stored is still listed, with its result.
func (s thawed) checkHistory() {
	stored, err := filepath.Glob(filepath.Join(trust.Locate(s.learner.Dir).Dir, "journal", "*", "entry.json"))
	s.Must(err)
	s.learner.Start()
	request := api.OutputRequest{ID: s.learner.ID()}
	reader := api.OutputReader{Send: s.learner.API().AsAdmin, Own: true, Request: request}
	history, err := reader.History(s.Context(), 0)
	s.Must(err)

	s.Equal(len(history.Entries), max(len(stored), 1))
	for _, entry := range history.Entries {
		s.Equal(entry.Outcome, messages.OutcomeSucceeded)
	}
}

// The folder 0.1.0 has no local hold, so this test has the file as that version writes it.
func TestLocalHoldOfTheFirstVersion_Quick(t *testing.T) {
	sim.Run(t, func(base *sim.Sim) {
		s := thaw(base, filepath.Join("testdata", "0.1.0"))
		until := time.Now().Add(time.Hour).Unix()
		s.WriteFile(s.learner.Path(statedir.HoldFile),
			fmt.Sprintf(`{"on":true,"reason":"debugging","login":"ops","until":%d}`, until))
		s.learner.Start()

		hold := s.learner.StatusOf(s.learner).Hold
		s.Equal(hold != nil && hold.Reason == "debugging" && hold.Login == "ops" && hold.LeftMS > 0, true)
	})
}

// checkAppliedBundles shows that a machine remembers what it has run. The root unit keeps that in the same files.
func (s thawed) checkAppliedBundles() {
	if runtime.GOOS == "windows" {
		s.recordWindowsScript()
	}
	s.learner.Start().Stop()
	fleetID := s.learner.FleetID()

	root := client.New(trust.Locate(s.learner.Dir), executor.Options{})
	older := s.key.Bundle(s.T, fleetID, 1, bundleFiles("older"))
	refusal := root.Start(s.Context(), executor.Request{Fleet: fleetID}, bytes.NewReader(older))
	result, err := root.Command(s.Context(), messages.RunOrder{ID: commandID}, executor.Request{}, nil)
	root.Close()
	s.Must(err)
	s.Equal(result.State, messages.RunSucceeded)
	s.Equal(errors.Is(refusal, trust.ErrOlder), true)

	// After a failure, it reverts to the bundle that the earlier version unpacked.
	s.startFleet()
	s.push(s.sign(brokenBundle))
	s.Within(patience, s.lastApplied(s.learner, withSecret(appliedBundle)))
	s.Equal(s.applied(s.learner), []string{withSecret(brokenBundle), withSecret(appliedBundle)})
}

// recordWindowsScript gives the learner the record that its version would have written on Windows.
// A machine records the digest of its own system's script, and versions are frozen on Linux.
func (s thawed) recordWindowsScript() {
	digest := func(script string) []byte {
		return fmt.Appendf(nil, "%x", sha256.Sum256([]byte(bundleFiles(appliedBundle)[script])))
	}
	path := filepath.Join(trust.Locate(s.learner.Dir).Dir, "state.json")
	state, err := os.ReadFile(path)
	s.Must(err)
	s.Must(os.WriteFile(path, bytes.ReplaceAll(state, digest("apply"), digest("apply.ps1")), 0o600))
}

// checkBackup loses both voters, and restores one on an empty disk.
func (s thawed) checkBackup() {
	s.Must(os.RemoveAll(s.voter.Dir))
	confirm := func(api.RestorePreview) error { return nil }
	file, err := os.Open(s.path(backupFile))
	s.Must(err)
	defer file.Close()
	_, err = pacectl(s.voter).Restore(context.Background(), file, []byte(passphrase), confirm)
	s.Must(err)
	s.trust(s.voter).Start()
	s.learner.Start()
	s.followRecovery()

	today := s.documents()
	for _, name := range []string{"log", "secrets", "signers"} {
		s.stillShows(today[name], s.Documents[name])
	}
	s.Equal(s.voter.Written(), 9)
	if hasPool(s.folder) {
		s.confirmRows()
	}

	// A new machine gets the bundle and the secret, which only the backup can have brought.
	newcomer := s.voter.Enroll(s.trust(s.add().Start()))
	s.label(newcomer, "role", "db")
	s.Within(patience, s.lastApplied(newcomer, withSecret(appliedBundle)))
}

func (s thawed) checkBundle() {
	file := s.read(bundleFile)
	header, err := signed.ReadHeader(bytes.NewReader(file))
	s.Must(err)
	s.Equal(header.Limits, signed.Limits{Timeout: time.Hour, CheckTimeout: time.Minute})
	s.Equal(header.Origin, origin(nextBundle))

	s.startFleet()
	s.push(file)
	s.Within(patience, s.lastApplied(s.learner, withSecret(nextBundle)),
		s.lastApplied(s.voter, nextBundle), s.lastApplied(s.secondVoter, nextBundle), s.upToDate(s.Machines...))
}

// checkInvite shows that the invite still admits a machine, labels it, and says whom it trusts.
func (s thawed) checkInvite() {
	s.startFleet()
	invited, err := invite.Parse(string(s.read(inviteFile)))
	s.Must(err)
	newcomer := s.add()
	_, err = pacectl(newcomer).AcceptInvite(s.Context(), invited)
	s.Must(err)

	newcomer.Start()
	s.Within(patience, newcomer.Follows(s.voter), s.lastApplied(newcomer, withSecret(appliedBundle)))
	s.Equal(invited.Signers, s.learnersOwn()["signer_list"])
}

func (s thawed) checkWorkstation() {
	s.WriteFile(s.emptyWorkstation(), string(s.read(workstationFile)))
	d, err := workstation.Load()
	s.Must(err)

	s.startFleet()
	known := d.Fleets[s.voter.FleetID()]
	s.Equal(d.Host, workstationHost)
	s.Equal(d.Hosts[workstation.Machine(workstationHost)], s.voter.FleetID())
	s.Equal(known.Key, workstationKey)
	s.Equal(known.Serial, s.At.Unix())
	s.Equal(known.Signers, sim.Ask(s.voter, api.GetSigners, api.None{}).Versions)
}
