//go:build linux && packages

package remote

// The steps in this file lose the only voter. Nothing is typed on a learner, unless it becomes the voter or gets a new
// disk. The test only reads files there.

import (
	"os"

	"pace-node/test/packages/kit"
)

// restoreVoter wipes the voter, and restores it from a backup that lacks a push, a secret, a label and a machine.
func (w *world) restoreVoter() {
	const passphrase = "echo five words are a passphrase | "

	w.does("pacectl label host1 role=server --no-wait && pacectl label host4 role=kiosk --no-wait")
	w.does("echo monday | pacectl secret set password --all")
	w.push("monday")
	w.voter.Run(passphrase + "pacectl backup /root/fleet.backup --passphrase-file=-")
	w.workstation.Copy(w.voter.Path("/root/fleet.backup"), "/root")
	fleetID := w.voter.Node().Fleet()

	// After the backup, the clinic's machine gets a new disk, and the office's machine is switched off.
	w.proxied.PowerOff()
	oldKiosk := w.reinstall(w.only443)
	newKiosk := w.only443.Node().ID
	w.does("pacectl replace --yes --no-wait "+oldKiosk[:6]+" "+newKiosk[:6]).Contains("role=kiosk", w.clinic.Address())
	w.does("pacectl label host3 role=till --no-wait")
	w.does("echo tuesday | pacectl secret set password")
	w.push("tuesday")
	w.only443.Until("grep -x kiosk /root/role")

	w.voter.Wipe()
	w.pointName(voterAddress)
	w.installVoter(w.voter)
	w.allowLogin(w.voter)
	w.voter.Copy(w.workstation.Path("/root/fleet.backup"), "/root")
	steps := w.voter.Run("systemctl stop pace-node",
		passphrase+"pacectl restore /root/fleet.backup --passphrase-file=- --yes",
		"pacectl trust /home/alice/.ssh/authorized_keys", "systemctl start pace-node")
	key := w.voter.Node().Key
	steps.Contains("pacectl recover --confirm="+key, "--fleet-id="+fleetID, fleetName)

	// The backup lacks the clinic's machine, and has its old entry instead.
	confirmed := w.confirm(key, fleetID)
	w.awaitFollowing(w.pinned)
	w.proxied.PowerOn()
	w.voter.Until("pacectl approve --list --json | grep -q " + newKiosk)
	w.does("pacectl approve host4 --key=" + w.only443.Node().Key)
	w.does("pacectl replace --yes --no-wait " + oldKiosk + " " + newKiosk)
	confirmed().Contains("role=server", "push #", "secret password", "label role (host3)")

	// The voter is a new machine, so it would be the first to get the old bundle and the old password.
	w.try("pacectl status").Contains("secret password", "paused")
	w.voter.Run("test ! -e /root/applied")
	awaitApplied("monday", w.proxied)
	awaitApplied("tuesday", w.pinned, w.only443)

	w.does("pacectl label host3 role=till --no-wait")
	w.catchUp("wednesday")
	w.voter.Run("grep -x server /root/role", "! grep monday /root/applied")
	w.pinned.Run("grep -x till /root/role")
}

// recoverOnLearner loses the voter without a backup. The clinic's machine is brought in, and takes over its name.
func (w *world) recoverOnLearner() {
	const newAddress = "10.79.0.4"

	w.does("echo thursday | pacectl secret set password --all")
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

// reinstall gives a learner a new disk, and has it join with a new invite. It returns the old id.
func (w *world) reinstall(h *kit.Host) (oldID string) {
	oldID = h.Node().ID
	h.Run("systemctl stop pace-node") // The voter would need two minutes to notice a power cut.
	h.Wipe()
	w.pointName(voterAddress)
	w.addLearner(h)
	return oldID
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
	w.try("echo " + day + " | pacectl secret set password --all")
	w.try("echo " + day + " >site/version && pacectl push site --soak=0 --yes").Contains("paused")
	w.does("pacectl rollout resume")

	machines := append(w.learners(), w.voter)
	awaitApplied(day, machines...)
	for _, h := range machines {
		h.Until("grep -x " + day + " /root/secrets")
	}
	w.voter.Until("pacectl status --check")
	w.pinned.Run("pacectl node --json").Omits("pin-disagrees")
}
