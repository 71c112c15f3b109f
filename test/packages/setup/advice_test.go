//go:build linux && packages && nightly

package setup

import (
	"regexp"
	"testing"

	"pace-node/test/packages/kit"
)

// pasted returns the command in a piece of advice that starts with these words.
func pasted(advice kit.Result, start string) string {
	return regexp.MustCompile(start + `[^.\n]*`).FindString(advice.Output)
}

func TestABrokenConnectionAccusesNobody(t *testing.T) {
	hosts := kit.BootLAN(t, 3)
	alder, birch := hosts[1], hosts[2]
	w := newWorkstation(t, hosts[0])
	w.allow(alder, "alder", "", knownHostKey)
	w.allow(birch, "birch", "", knownHostKey)
	w.does("pacectl init alder --yes")

	// The connection breaks while the service starts, and the node joins with its invite.
	birch.Write("/srv/break", "until grep -qs learner /var/lib/pace-node/formation.json; do sleep 0.1; done",
		"kill $(pgrep -u alice sshd)", "while pgrep -u alice sshd; do sleep 0.1; done")
	birch.Write("/etc/systemd/system/pace-node.service.d/break.conf", "[Service]", "ExecStartPost=+/bin/sh /srv/break")
	w.try("pacectl add birch --yes").Exits(1).Omits("pacectl remove")
	w.does("pacectl add birch --yes")
}

// Two of three voters are lost. The third has a secret that the backup lacks.
func TestTheAdviceKeepsTheNewestState(t *testing.T) {
	hosts := kit.BootLAN(t, 5)
	alder, birch, cedar, elm := hosts[1], hosts[2], hosts[3], hosts[4]
	w := newWorkstation(t, hosts[0])
	for name, h := range map[string]*kit.Host{"alder": alder, "birch": birch, "cedar": cedar, "elm": elm} {
		w.allow(h, name, "", knownHostKey)
	}
	w.does("pacectl init alder birch cedar elm --voters=3 --yes")
	w.does("echo a long passphrase >passphrase && pacectl backup fleet.backup --passphrase-file=passphrase")
	w.does("echo long-value | pacectl secret set token --all")
	cedar.Run("pacectl backup /srv/fleet.backup --replace --state-dir=/var/lib/pace-node " +
		"--passphrase-file=/etc/machine-id")

	for _, h := range []*kit.Host{alder, birch} {
		h.Run("systemctl stop pace-node", "pace-node --reset-identity --yes")
	}
	cedar.Until("! " + kit.KnowsLeader)

	const restore = "pacectl restore fleet.backup --passphrase-file=passphrase"
	w.try("pacectl init alder birch cedar elm --dry-run").Contains("pacectl restore").Omits("pacectl leave")
	w.try("pacectl init alder --dry-run").Contains("pacectl restore")
	w.try(restore + " --to=cedar").Contains("pacectl recover").Omits("reset")
	w.try(restore + " --to=elm --force").Contains("role")
	w.try(restore + " --to=alder --force").Contains("role")
	cedar.Try("pacectl leave --force").Contains("pacectl recover")
	advice := w.try(restore + " --to=alder").Exits(4)

	steps := cedar.Run(pasted(advice, "pacectl recover") + " --yes")
	w.does(pasted(steps, "pacectl recover --confirm") + " --via=cedar --yes || test $? = 75")
	w.does("pacectl use cedar && pacectl secret list").Contains("token")
}

func TestOnlyAnOfflineMachineIsToBeReplaced(t *testing.T) {
	hosts := kit.BootLAN(t, 3)
	alder, birch := hosts[1], hosts[2]
	w := newWorkstation(t, hosts[0])
	w.allow(alder, "alder", "", knownHostKey)
	w.allow(birch, "birch", "", knownHostKey)
	w.does("pacectl init alder --yes")

	birch.Run("hostname host2")
	advice := w.does("pacectl add birch --yes").Omits("pacectl replace").Contains("--name=")
	birch.Run(regexp.MustCompile(`NAME$`).ReplaceAllString(pasted(advice, "pace-node --install-service"), "birch"))
	alder.Until("pacectl machines online | grep -q ^birch")

	birch.Run("systemctl stop pace-node", "pace-node --reset-identity")
	alder.AwaitMachines(1, "status", "offline")
	advice = w.does("pacectl add birch --yes")
	w.does(pasted(advice, "pacectl replace") + " --yes")
	alder.AwaitMachines(2, "status", "online")
}
