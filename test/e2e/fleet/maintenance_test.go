//go:build e2e

package fleet

import (
	"bytes"
	"context"
	"path/filepath"
	"strings"
	"testing"

	"pace-node/internal/api"
	"pace-node/internal/api/client"
	state "pace-node/internal/fleet"
	"pace-node/internal/fleet/follow"
	"pace-node/internal/machine/statedir"
	"pace-node/test/lab"
)

func TestRestoreOnANewMachine(t *testing.T) {
	t.Parallel()
	lan, dir := lab.NewLAN(t), t.TempDir()
	alder := lan.Host().Node("alder").Found()
	birch := lan.Host().Node("birch").Join(alder)
	passphrase := "--passphrase-file=" + lab.WriteFile(t, dir+"/passphrase", "five words are a passphrase\n")
	alder.Run("backup", dir+"/backup", passphrase)
	alder.Kill()

	restored := lan.Host().Node("alder")
	steps := restored.Run("restore", dir+"/backup", passphrase, "--yes")
	lab.Leader(restored.Start())
	key := restored.Status().Key
	lab.Contains(t, steps, "recover --follow="+key)
	birch.Run("recover", "--follow="+key, "--address="+restored.Endpoint, "--yes")
	restored.Commit(birch)
}

// The next version adds one kind of change. The fleet may use it only when every machine can read it.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	const newChange = "format.next=true"
	current, next := lab.Built("pace-node"), lab.Built("pace-node-next")
	lan := lab.NewLAN(t)
	voters := lan.ThreeVoters()
	alder, cedar := voters[0], voters[2]
	learner := lan.Host().Node("dogwood").Join(alder)

	for _, n := range append(voters, learner) {
		if _, err := alder.Try("set", newChange); err == nil {
			t.Fatalf("the fleet made a change that %s cannot read", n.Name)
		}
		n.Stop()
		n.Binary = next
		alder.Commit(n.Start())
	}
	alder.Retry("set", newChange)
	alder.Commit(cedar, learner)

	// A downgraded voter refuses to start, and keeps its state for the next upgrade.
	cedar.Stop()
	cedar.Binary = current
	cedar.FailsToStart("format")
	cedar.Binary = next
	alder.Commit(cedar.Start())
}

// Machines that were downgraded while they were off still start, because their own state has the old format.
func TestOldVersionsAreToldToUpgrade(t *testing.T) {
	t.Parallel()
	current, next := lab.Built("pace-node"), lab.Built("pace-node-next")
	lan := lab.NewLAN(t)
	upgraded := func(name string) *lab.Node {
		n := lan.Host().Node(name)
		n.Binary = next
		return n
	}
	voters := lab.Voters(upgraded("alder"), upgraded("birch"), upgraded("cedar"))
	alder, cedar := voters[0], voters[2]
	learner := upgraded("dogwood").Join(alder)

	for _, n := range []*lab.Node{cedar, learner} {
		n.Stop()
		n.Binary = current
	}
	alder.Retry("set", "format.next=true")

	learner.Start().Raises("fleet-format-newer")
	alder.Raises("machine-too-old")

	cedar.Start()
	newcomer := lan.Host().Node("elm").Start()
	lab.Until(t, "elm is told to upgrade", func() (bool, any) {
		status, _ := newcomer.Try("status")
		return strings.Contains(status, "Upgrade"), status
	})
	lab.Until(t, "a change on cedar fails with the advice to upgrade", func() (bool, any) {
		output, err := cedar.Try("rollout", "pause")
		return err != nil && strings.Contains(output+err.Error(), "Upgrade"), err
	})

	for _, n := range []*lab.Node{cedar, learner} {
		n.Stop()
		n.Binary = next
		alder.Commit(n.Start())
	}
	alder.Clears("machine-too-old")
}

// The next version adds a field to a machine's record. The fleet uses it at once, whichever version leads.
func TestMixedFleetKeepsANewField(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	node := func(name, binary string) *lab.Node {
		n := lan.Host().Node(name)
		n.Binary = lab.Built(binary)
		return n
	}
	voters := lab.Voters(node("alder", "pace-node"), node("birch", "pace-node-next"))
	learners := []*lab.Node{node("cedar", "pace-node"), node("dogwood", "pace-node-next")}
	upgraded := []*lab.Node{voters[1], learners[1]}
	for _, learner := range learners {
		learner.Join(voters[0])
	}

	for _, leader := range voters {
		lab.Until(t, leader.Name+" leads", func() (bool, any) {
			_, err := leader.Try("promote", leader.Name, "--leader") // It refuses if the voter leads already.
			return leader.Status().View.Leads, err
		})

		// The leader changes another field of the records that have the new one.
		for _, n := range upgraded {
			leader.Retry("label", n.Name, "led-by="+leader.Name, "--no-wait")
		}
		var snapshot []byte
		lab.Until(t, "the voters have the same state", func() (bool, any) {
			snapshot = voterState(t, voters[0])
			return bytes.Equal(snapshot, voterState(t, voters[1])), "their snapshots differ"
		})

		// This test is built as the current version, so it does not know the field either.
		view := restore(t, snapshot)
		for _, n := range upgraded {
			m, _ := view.Member(n.Status().ID)
			lab.Contains(t, m.Details.Unknown, "known only to the next version")
		}

		// A learner saves its state when it stops.
		for _, learner := range learners {
			learner.Follows(leader)
			learner.Stop()
			saved, err := follow.State(filepath.Join(learner.Dir, statedir.FollowDir))
			lab.Check(t, err)
			if restore(t, saved).Digest() != restore(t, voterState(t, leader)).Digest() {
				t.Errorf("%s has another digest than the leader %s", learner.Name, leader.Name)
			}
			learner.Start()
		}
	}
}

// voterState returns a voter's snapshot. In a small fleet, that is the first part of a backup.
func voterState(t *testing.T, voter *lab.Node) []byte {
	t.Helper()
	send := client.Local(statedir.SocketPath(voter.Dir))
	part, err := api.GetBackupPart.Call(context.Background(), send, api.BackupRequest{})
	lab.Check(t, err)
	return part.Bytes
}

func restore(t *testing.T, snapshot []byte) *state.View {
	t.Helper()
	restored, err := state.Restore(snapshot)
	lab.Check(t, err)
	return restored.View()
}
