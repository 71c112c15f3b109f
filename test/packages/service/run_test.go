//go:build linux && packages

package service

import (
	"testing"

	"pace-node/test/bundletest"
	"pace-node/test/packages/kit"
)

// The executor runs signed commands once, and only as the machine that it has recorded.
func TestRunAsRoot(t *testing.T) {
	const (
		run    = "pacectl run host2 --key=/root/ops -- "
		record = "/var/lib/pace-node-bundle/identity.json"
		reset  = "pace-node --reset-identity"
	)
	hosts := kit.BootLAN(t, 2)
	leader, h := hosts[0], hosts[1]
	key := bundletest.NewKey(t).File
	leader.Found(kit.New)
	leader.Copy(key, "/root/ops")
	invite := leader.Run("pacectl invite --uses=3 --key=/root/ops 2>/dev/null").Output
	awaitOnline := func() {
		t.Helper()
		h.Await("mode", "learner")
		leader.Until("pacectl machines online | grep -q host2")
	}

	h.Install(kit.New, invite)
	awaitOnline()
	leader.Run(run + "sh -c 'systemctl restart pace-node; id -un'").Contains("root")

	leader.Try(run + "sh -c 'echo once >>/root/reboots; touch /run/old-boot; exec reboot'") // Its answer may be lost.
	h.Until("test ! -e /run/old-boot", "systemctl -q is-active pace-node")
	leader.Until(run + "true")
	h.Run("cat /root/reboots").Prints("once")

	// A batch ends only when its machine is back.
	h.Run("touch /run/old-boot")
	leader.Run("pacectl run host2 --batch=1 --key=/root/ops -- systemctl reboot")
	h.Run("test ! -e /run/old-boot")

	rejoin := func(resetCommand string) {
		t.Helper()
		h.Run("systemctl stop pace-node")
		leader.Run("pacectl remove host2 --yes")
		h.Run(resetCommand, invite+" pacectl join --no-wait", "systemctl start pace-node")
		awaitOnline()
	}
	rejoin(reset)
	leader.Run(run + "true")

	// The service's account can take a new id, but the executor does not follow.
	rejoin("runuser -u pace-node -- " + reset + " --state-dir=/var/lib/pace-node")
	leader.Run("! " + run + "true").Contains(record)
	h.Run("rm " + record)
	leader.Run(run + "true")
}
