//go:build linux && packages && nightly

package remote

import (
	"testing"

	"pace-node/test/packages/kit"
)

// Nothing is typed on a learner, unless it becomes the voter or gets a new disk. The test only reads files there.
func TestRestoreAndThenRecover(t *testing.T) {
	w := newWorld(t)
	w.foundFleet()
	w.joinLearners()

	w.step("restore", w.restoreVoter)
	w.step("recover", w.recoverOnLearner)
}

// restoreVoter wipes the voter, and restores it from a backup that lacks a push, a secret, a label and a machine.
func (w *world) restoreVoter() {
	const passphrase = "echo five words are a passphrase | "

	w.does("pacectl label host1 role=server --no-wait && pacectl label host4 role=kiosk --no-wait")
	w.does("echo monday-password | pacectl secret set password --all")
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
	w.does("echo tuesday-password | pacectl secret set password")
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

// reinstall gives a learner a new disk, and has it join with a new invite. It returns the old id.
func (w *world) reinstall(h *kit.Host) (oldID string) {
	oldID = h.Node().ID
	h.Run("systemctl stop pace-node") // The voter would need two minutes to notice a power cut.
	h.Wipe()
	w.pointName(voterAddress)
	w.addLearner(h)
	return oldID
}
