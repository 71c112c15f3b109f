//go:build e2e

package fleet

import (
	"testing"

	"pace-node/test/lab"
)

func TestRestoreOnANewMachine(t *testing.T) {
	t.Parallel()
	lan, dir := lab.NewLAN(t), t.TempDir()
	alder := lan.Host().Node("alder").Found()
	birch := lan.Host().Node("birch").Join(alder)
	key := alder.Status().Key
	passphrase := "--passphrase-file=" + lab.WriteFile(t, dir+"/passphrase", "five words are a passphrase\n")
	alder.Run("backup", dir+"/backup", passphrase)
	alder.Kill()

	restored := lan.Host().Node("alder")
	lab.Contains(t, restored.Run("restore", dir+"/backup", passphrase, "--yes"), "recover --follow="+key)
	lab.Leader(restored.Start())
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
