//go:build linux && packages

package remote

// This step loses the only voter. Nothing is typed on a learner, unless it becomes the voter.
// The test only reads files there.

import (
	"os"

	"pace-node/test/packages/kit"
)

// recoverOnLearner loses the voter without a backup. The clinic's machine is brought in, and takes over its name.
func (w *world) recoverOnLearner() {
	const newAddress = "10.79.0.4"

	// An earlier step has removed a voter. A learner that still tries to reach that voter hears of the removal late.
	// Recovering on such a learner would bring the machine back, and "recover --confirm" would wait for it.
	w.only443.AwaitRevision(w.voter.Revision())

	w.does("echo thursday-password | pacectl secret set password --all")
	w.push("thursday")
	lost := w.voter.Node()
	w.proxied.PowerOff()
	w.voter.PowerOff()

	w.voter = w.only443
	w.voter.MoveTo(nil)
	w.pointName(newAddress)
	w.voter.Run("pace-node --install-service --advertise=" + fleetName + " --listen-public=:443")
	w.allowLogin(w.voter)
	key := w.voter.Node().Key
	w.voter.Until("pacectl recover --yes").Contains("pacectl recover --confirm=" + key)
	w.does("pacectl remove --yes " + lost.ID)

	confirmed := w.confirm(key, lost.Fleet())
	w.awaitFollowing(w.pinned)
	w.proxied.PowerOn()
	confirmed().Contains("push #", "secret password")
	w.catchUp("friday")
}

// confirm starts pacectl recover --confirm, which waits for machines that are off.
// The result waits until all machines follow and the command has succeeded, and returns its output.
func (w *world) confirm(key, fleetID string) (wait func() kit.Result) {
	command := "pacectl recover --yes --confirm=" + key + " --via=voter --fleet-id=" + fleetID
	w.does("rm -f confirm.*; (" + command + "; echo $? >confirm.status) >confirm.log 2>&1 </dev/null &")
	t := w.t
	t.Cleanup(func() { // If the command has refused, the test times out elsewhere. So show what it has said.
		if t.Failed() {
			output, _ := os.ReadFile(w.workstation.Path("/home/alice/confirm.log"))
			t.Logf("the output of recover --confirm:\n%s", output)
		}
	})

	return func() kit.Result {
		w.workstation.Until("test -s /home/alice/confirm.status")
		return w.does("cat confirm.log; exit $(cat confirm.status)")
	}
}

// awaitFollowing waits until a learner has the present voter as its leader.
func (w *world) awaitFollowing(learner *kit.Host) {
	learner.Until(`pacectl node --json | grep -qF '"leader":{"id":"` + w.voter.Node().ID + `"'`)
}

// catchUp gives a recovered fleet a new password and a new push, ends the pause, and waits until all is well.
func (w *world) catchUp(day string) {
	w.try("echo " + day + "-password | pacectl secret set password --all")
	w.try("echo " + day + " >site/version && pacectl push site --soak=0 --yes").Contains("paused")
	w.does("pacectl rollout resume")

	machines := append(w.learners(), w.voter)
	awaitApplied(day, machines...)
	for _, h := range machines {
		h.Until("grep -x " + day + "-password /root/secrets")
	}
	w.voter.Until("pacectl status --check")
	w.pinned.Run("pacectl node --json").Omits("pin-disagrees")
}
