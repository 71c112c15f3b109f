//go:build linux && packages && nightly

package pools

// Under systemd, the executor records the machine's id. These tests follow the program's advice after that id changes.

import (
	"regexp"
	"testing"

	"pace-node/internal/format/identity"
	"pace-node/test/packages/kit"
)

// The machine would ask for approval only after an hour, so its status advises an invite.
func TestMachineJoinsUnderItsKeyAfterItHasLeft(t *testing.T) {
	f := newFarm(t, setup{signed: true})
	f.installInImage("render1")
	f.firstBoot()
	f.render1.Run("pacectl leave --yes --secret-files=delete", "test ! -e /etc/licence")

	join := f.advice(f.render1.Run("pacectl status"), "sudo pacectl join -")
	const labels = " --label=role=render --label=rack=r7 --label=tls-name=render1.example.com"
	invite := f.voter.Run("pacectl invite" + labels + f.key() + " 2>/dev/null").Output
	f.render1.Run("echo " + invite + " | " + join)
	f.awaitWhole()
	f.hasIDOfItsKey()
}

func TestMachineIsApprovedAfterARestoreThatLacksItsKey(t *testing.T) {
	const backup = " /root/fleet.backup --passphrase-file=/root/passphrase"
	hosts := kit.BootLAN(t, 3)
	f := newFarmOn(t, setup{signed: true}, hosts)
	f.installInImage("render1")
	f.firstBoot()
	f.voter.Run("umask 077", "echo correct horse battery >/root/passphrase", "pacectl backup"+backup)
	f.reimage(sameAddress)

	lost := f.voter
	lost.CutPower()
	f.voter = hosts[2]
	f.voter.Install(kit.New)
	for _, file := range []string{"fleet.backup", "passphrase", "ops", "tls"} {
		f.voter.Copy(lost.Path("/root/"+file), "/root")
	}
	f.voter.Copy(lost.Path("/srv/ops.pub"), "/srv")
	steps := f.voter.Run("systemctl stop pace-node", "pacectl restore --yes"+backup, "pacectl trust /srv/ops.pub",
		"systemctl start pace-node", "/root/tls/voter/install")
	f.voter.Until(kit.KnowsLeader)
	confirm := f.advice(steps, `pacectl recover --confirm=\S+`) + " " + f.advice(steps, `--fleet-id=\S+`)
	f.voter.Try(confirm + " --yes" + f.key()).Exits(75) // render1's entry stays offline.

	f.voter.Until("pacectl status | grep 'pacectl approve'")
	f.voter.Run("pacectl approve render1 --key="+f.render1.Node().Key, "pacectl helper host3", "pacectl rollout resume")
	replace := f.advice(f.voter.Until("pacectl status | grep 'pacectl replace'"), `pacectl replace \w+`)
	f.voter.Try(replace + " " + f.render1.Node().ID + " --yes" + f.key()).Fails() // The executor has the pool's id.
	f.render1.Run("rm /etc/licence")
	f.render1.Run(f.advice(f.voter.Until("pacectl status | grep 'sudo rm'"), `sudo rm \S+`))
	f.awaitWhole()
	f.hasIDOfItsKey()
}

// advice returns the part of an output that matches a pattern.
func (f *farm) advice(result kit.Result, pattern string) string {
	f.t.Helper()
	found := regexp.MustCompile(pattern).FindString(result.Output)
	if found == "" {
		f.t.Fatalf("no %s in:\n%s", pattern, result.Output)
	}
	return found
}

func (f *farm) hasIDOfItsKey() {
	f.t.Helper()
	node := f.render1.Node()
	key, err := identity.ParsePublicKey(node.Key)
	kit.Must(f.t, err)
	if node.ID != key.MachineID() {
		f.t.Errorf("render1 has the id %s, and not %s", node.ID, key.MachineID())
	}
}
