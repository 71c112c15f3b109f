//go:build linux && packages && nightly

package service

import (
	"testing"

	"pace-node/test/bundletest"
	"pace-node/test/packages/kit"
)

// Only root can write the keys' fleets, so the root unit binds a key for the service.
func TestOldKeysDoNotMoveWithAMachine(t *testing.T) {
	const fleets = "/etc/pace-node/key-fleets"
	hosts := kit.BootLAN(t, 3)
	old, next, h := hosts[0], hosts[1], hosts[2]
	old.FoundFleet(kit.New)
	oldInvite := old.Invite()
	next.Install(kit.New, "PACE_DISCOVERY=")
	next.Until(kit.KnowsLeader)
	keyless := next.Run("pacectl invite --uses=9 --for=1h --yes 2>/dev/null").Output

	// The next fleet's voter trusts every key, so only the machine that moves can refuse one.
	for _, name := range []string{"edited", "baked", "own"} {
		key := bundletest.NewKey(t).File
		next.Copy(key, "/root/"+name)
		h.Copy(key+".pub", "/root/"+name+".pub")
		next.Copy(key+".pub", "/root/"+name+".pub")
		next.Run("pacectl trust /root/" + name + ".pub")
	}
	next.Copy(old.Path("/root/ops"), "/root/ops")
	next.Copy(old.Path("/srv/ops.pub"), "/root/ops.pub")
	h.Copy(old.Path("/srv/ops.pub"), "/root/ops.pub")
	next.Run("pacectl trust /root/ops.pub")

	runWith := func(key string) string { return "pacectl run host3 --key=/root/" + key + " -- true" }
	awaitOnline := func(voter *kit.Host) { voter.Until("pacectl machines online | grep -q host3") }

	// Without the file, the machine is as after an upgrade. Its keys go on counting.
	h.Install(kit.New, oldInvite)
	awaitOnline(old)
	h.Run("systemctl stop pace-node", "rm -f "+fleets, "systemctl start pace-node")
	old.Until(runWith("ops"))

	// Neither that key nor one from an editor outlasts a removal, at which no administrator is present.
	h.Run("cat /root/edited.pub >>/etc/pace-node/trusted-keys")
	h.Run("systemctl stop pace-node-bundle.socket pace-node-bundle.service")
	old.Run("pacectl remove host3 --yes")
	h.Until("pacectl node --json | grep formation-move-refused") // It waits for the root unit.
	h.Run("systemctl start pace-node-bundle.socket")
	h.Await("mode", "solitary")
	h.Run("pacectl trust /root/own.pub", keyless+" pacectl join")
	awaitOnline(next)
	next.Run(runWith("own")) // control
	next.Try(runWith("ops")).Fails().Contains("sudo pacectl trust")
	next.Try(runWith("edited")).Fails()
	h.Run("pacectl trust /root/ops.pub")
	next.Run(runWith("ops"))
	h.Run("stat -c '%a %U' " + fleets).Prints("644 root")

	// A key in a read-only /etc stays behind too.
	old.Copy(next.Path("/root/baked"), "/root/baked")
	old.Copy(next.Path("/root/baked.pub"), "/root/baked.pub")
	old.Run("pacectl trust /root/baked.pub")
	h.Run("cat /root/baked.pub >>/etc/pace-node/trusted-keys", "mount --bind -o ro /etc/pace-node /etc/pace-node")
	next.Run(runWith("baked")) // control
	next.Run("pacectl remove host3 --yes")
	h.Await("mode", "solitary")
	h.Run("systemctl stop pace-node", "pace-node --reset-identity",
		old.Run("pacectl invite 2>/dev/null").Output+" pacectl join --no-wait", "systemctl start pace-node")
	awaitOnline(old)
	old.Run(runWith("ops")) // control
	old.Try(runWith("baked")).Fails()

	h.Run("umount /etc/pace-node", "dpkg --purge pace-node", "test ! -e /etc/pace-node")
}
