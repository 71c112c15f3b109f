package compat

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/bundle/pack"
	"pace-node/internal/cli/local"
	"pace-node/internal/cli/workstation"
	"pace-node/internal/executor"
	"pace-node/internal/executor/client"
	"pace-node/internal/executor/trust"
	"pace-node/internal/fleet"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/membership/invite"
	"pace-node/internal/planner"
	"pace-node/internal/system/process"
	"pace-node/internal/util/version"
	"pace-node/test/bundletest"
	"pace-node/test/compat/frozen"
	"pace-node/test/sim"
)

// TestThisVersion writes a version's folder and reads it again. With -freeze, it keeps the folder if that worked.
func TestThisVersion(t *testing.T) {
	kept := filepath.Join("testdata", *frozen.Version)
	if *frozen.Version != "" {
		checkNewFolder(t, *frozen.Version)
		version.Version = *frozen.Version
	}

	folder := t.TempDir()
	sim.Run(t, func(base *sim.Sim) { newSite(base, folder).freeze() })
	checkFolder(t, folder)

	if *frozen.Version != "" && !t.Failed() {
		if err := os.CopyFS(kept, os.DirFS(folder)); err != nil {
			t.Fatal(err, os.RemoveAll(kept))
		}
	}
}

// folderName matches a version. "+2" marks the second folder of the same version.
var folderName = regexp.MustCompile(`^(\d+\.\d+\.\d+(?:-(?:alpha|beta|rc)\d+)?)(?:\+\d+)?$`)

// checkNewFolder stops the test unless name is valid, and has never been used.
func checkNewFolder(t *testing.T, name string) {
	parts := folderName.FindStringSubmatch(name)
	if parts == nil {
		t.Fatalf("%q is not a version such as 1.2.3, 1.2.3-rc1 or 1.2.3+2; run: make freeze VERSION=1.2.3", name)
	}

	free := name
	for count := 2; wasFrozen(t, free); count++ {
		free = fmt.Sprintf("%s+%d", parts[1], count)
	}
	if free != name {
		t.Fatalf("%s is already frozen, and later versions must read that data, so it is never replaced. "+
			"To add a folder beside it, run: make freeze VERSION=%s", name, free)
	}
}

// freeze gives a fleet a past, and writes all files of the folder.
func (s *site) freeze() {
	s.Seed = 1 // The checks use 0, so their new machines get other keys.
	s.buildSnapshot()
	chain := s.buildLog()
	s.buildPool(chain)
	s.writeInvite(chain)
	s.writeBackup()

	time.Sleep(5 * time.Minute) // The learner saves its copy, and the leader its results.
	s.Now(s.upToDate(s.voter, s.secondVoter, s.learner))
	if format := s.voter.API().Manager.View().FormatInUse(); *frozen.Version != "" && format != fleet.Format {
		s.Fatalf("this fleet is in format %d; let it use what is new in format %d", format, fleet.Format)
	}
	documents := s.documents()
	dropPassing(documents)
	encoded, err := json.MarshalIndent(shown{At: time.Now().UTC(), Documents: documents}, "", " ")
	s.Must(err)
	s.write(shownFile, append(encoded, '\n'))

	s.write(bundleFile, s.sign(nextBundle))
	s.writeWorkstation(chain)

	s.learner.Stop()
	s.secondVoter.Stop()
	s.voter.Stop()
	s.runCommand()
	for i, name := range machineFiles {
		s.writeDisk(name, s.Machines[i].Disk())
	}
}

// buildSnapshot ends with a recovery, which is the quickest way to make raft store a snapshot.
func (s *site) buildSnapshot() {
	s.trust(s.voter.Start())
	time.Sleep(2 * time.Second) // The older fleet wins.
	s.voter.Enroll(s.trust(s.learner.Start()))
	s.label(s.learner, "role", "db")
	s.Must(s.voter.Write(7))
	s.rollOut("first")

	serial := time.Now().Unix()
	document := s.key.Secret(s.T, s.voter.FleetID(), secretName, serial, secretValue, "role=db")
	typed := signed.Recipients{Fleet: s.voter.FleetID(), Name: secretName, Serial: serial, To: []string{"role=db"}}
	recipients, err := typed.Sign(s.key.Signer)
	s.Must(err)
	sim.Ask(s.voter, api.SetSecret, api.SecretRequest{Signed: document, Recipients: recipients})
	s.Within(patience, s.lastApplied(s.learner, withSecret("first")), s.upToDate(s.learner))

	lost := s.voter.AddVoter()
	lost.Crash()
	time.Sleep(time.Minute) // Until then, the lost voter counts as online.
	s.Must(s.voter.Recover())
	s.followRecovery()
	s.Must(s.voter.Remove(lost))
}

// buildLog makes the changes that are only in raft's log, and returns the signer list.
func (s *site) buildLog() (chain signed.Chain) {
	s.voter.MakeVoter(s.voter.Enroll(s.trust(s.secondVoter.Start())))
	s.label(s.secondVoter, "role", "web")
	s.Must(s.voter.Write(9))
	s.Must(s.voter.PreApprove(sim.ID(1), sim.Key(1).Public()))

	publish := func(add []signed.Key, remove map[string]int64) {
		var err error
		chain, err = chain.Sign(s.voter.FleetID(), add, remove, s.key.Signer)
		s.Must(err)
		sim.Ask(s.voter, api.AddSigners, api.SignersRequest{Signed: chain.Latest().Signed})
	}
	former := s.testKey("former").Public
	publish([]signed.Key{s.key.Public, s.testKey("colleague").Public, former}, nil)
	publish(nil, map[string]int64{former.Fingerprint(): time.Now().Unix()})

	s.rollOut(appliedBundle)
	return chain
}

func (s *site) sign(name string) []byte {
	packed, err := pack.Folder(bundletest.Folder(s.T, bundleFiles(name)), pack.Filter{})
	s.Must(err)
	header := signed.Header{
		Fleet:  s.voter.FleetID(),
		Serial: time.Now().Unix(),
		Limits: signed.Limits{Timeout: time.Hour, CheckTimeout: time.Minute},
		Origin: origin(name),
	}
	file, err := signed.Sign(packed.Archive, header, s.key.Signer)
	s.Must(err)
	return file
}

func origin(name string) fleet.Origin {
	return fleet.Origin{Author: "ops", Commit: "0123456789abcdef0123456789abcdef01234567", Message: "Push " + name}
}

func (s *site) rollOut(name string) {
	s.Helper()
	s.push(s.sign(name))
	isDone := func() bool { return s.voter.Fleet().Rollout.Progress == planner.Done }
	s.Within(patience, isDone, s.upToDate(s.Running()...))
}

func (s *site) writeInvite(chain signed.Chain) {
	const year = 365 * 24 * 60 * 60
	request := api.InviteRequest{Seconds: year, Uses: 3, Labels: map[string]string{"role": "db"}}
	created, err := invite.Parse(sim.Ask(s.voter, api.CreateInvite, request).Invite)
	s.Must(err)

	created.Trust = s.key.Public.Marshal()
	created.Labels = request.Labels
	created.Signers = chain.Latest().ID
	s.write(inviteFile, []byte("PACE_JOIN="+created.Encode()+"\n"))
}

func (s *site) writeBackup() {
	part := sim.Ask(s.voter, api.GetBackupPart, api.BackupRequest{})
	state := api.BackupState{Revision: part.Revision, State: part.Bytes}
	voter := pacectl(s.voter)
	backup, err := voter.BeginBackup(state)
	s.Must(err)

	export := func(out io.Writer, free int64) error { return voter.ExportBackup(out, backup, free) }
	file := local.BackupFile{Path: s.path(backupFile)}
	_, err = file.Save(context.Background(), local.BackupSource{Export: export}, []byte(passphrase))
	s.Must(err)
}

func (s *site) writeWorkstation(chain signed.Chain) {
	path := s.emptyWorkstation()
	s.Must(workstation.Update(func(d *workstation.State) error {
		d.Host = workstationHost
		d.Hosts[workstation.Machine(workstationHost)] = s.voter.FleetID()
		d.Fleets[s.voter.FleetID()] = workstation.Fleet{
			Serial: time.Now().Unix(), Key: workstationKey, Signers: chain.Signed(),
		}
		return nil
	}))

	data, err := os.ReadFile(path)
	s.Must(err)
	s.write(workstationFile, data)
}

// runCommand leaves a signed command in the stopped learner's record of runs.
func (s *site) runCommand() {
	now := time.Now().Unix()
	self := trust.Identity{Fleet: s.learner.FleetID(), Machine: s.learner.ID()}
	command := signed.Command{
		ID: commandID, Fleet: self.Fleet, Machines: signed.NewMachineTree(self.Machine).Root(),
		Argv: []string{"true"}, Timeout: time.Minute, Began: now, Signed: now,
	}
	document, err := signed.SignDocument(signed.CommandNamespace, command, s.key.Signer)
	s.Must(err)

	succeed := func(context.Context, process.Command) (process.Result, error) {
		return process.Result{End: process.Exited}, nil
	}
	options := executor.Options{RunProcess: succeed}
	root := client.New(trust.Locate(s.learner.Dir), options)
	defer root.Close()
	order := messages.RunOrder{ID: commandID, Signed: string(document), Wait: time.Second}
	request := executor.Request{Fleet: self.Fleet, Machine: self.Machine}
	result, err := root.Command(s.Context(), order, request, nil)
	s.Must(err)
	s.Equal(result.State, messages.RunSucceeded)
}
