//go:build linux && packages

// Package outage tests crashes and power cuts on Debian machines.
package outage

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

func TestVotersSurviveOutages(t *testing.T) {
	hosts := kit.BootFleet(t, kit.New, 3, 0)
	crashAndUnplug(hosts[0], hosts[1], hosts[2])
	cutPowerDuringBundle(t, hosts[0], hosts[2])
	blackout(hosts)
}

func crashAndUnplug(first, second, third *kit.Host) {
	second.Crash("SEGV")
	second.Until(kit.KnowsLeader)

	third.Unplug()
	first.Until(kit.KnowsLeader)
	third.Plug()
	third.Until(kit.KnowsLeader)
}

// cutPowerDuringBundle checks that an interrupted bundle runs again after the boot.
func cutPowerDuringBundle(t *testing.T, first, third *kit.Host) {
	before := third.Node()
	first.WriteScript("apply", "if [ $PACE_NAME = host3 ] && mkdir /root/interrupted; then sleep 3600; fi")
	first.Run("systemd-run --quiet " + kit.PushSite)
	third.Until("test -d /root/interrupted")

	third.CutPower()
	third.PowerOn()
	first.AwaitMachines(3, "configuration", "up to date")
	third.Until("systemctl -q is-active pace-node", kit.KnowsLeader)
	if now := third.Node(); now.Key != before.Key || now.Fleet() != before.Fleet() {
		t.Errorf("after the power cut, the node is %+v, was %+v", now, before)
	}
}

func blackout(hosts []*kit.Host) {
	for _, h := range hosts {
		h.CutPower()
	}
	for _, h := range hosts {
		h.PowerOn()
	}
	for _, h := range hosts {
		h.Until(kit.KnowsLeader)
	}
}

func TestResultsSurviveAPowerCut(t *testing.T) {
	h := kit.BootFleet(t, kit.New, 1, 0)[0]
	h.PowerOff()
	h.AddDisk("/data")
	h.PowerOn()
	h.Until(kit.KnowsLeader)
	cutPower := func() {
		h.CutPower()
		h.PowerOn()
		h.Until(kit.KnowsLeader)
	}

	// Nothing answers for this mount, so any access hangs, as with a file server that is down.
	h.Run("test -e /dev/fuse || mknod /dev/fuse c 10 229", "exec 3<>/dev/fuse",
		"mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 server /mnt", "sleep 3600 &")
	h.Write("/root/site/site.conf", "good")
	h.WriteScript("apply", "install -m 644 site.conf /data/")
	h.Run(kit.PushSite)
	cutPower()
	h.Try("cat /data/site.conf").Prints("good")

	// Reverting must replace what the failed apply has synced.
	h.Write("/root/site/site.conf", "bad")
	h.WriteScript("apply", "install -m 644 site.conf /data/", "sync -f /data", "false")
	h.Try(kit.PushSite).Fails()
	cutPower()
	h.Try("cat /data/site.conf").Prints("good")
}

func TestInterruptedApplyWaitsForALateAddress(t *testing.T) {
	h := kit.BootFleet(t, kit.New, 1, 0)[0]
	h.WriteScript("apply", "if mkdir /root/interrupted; then sleep 3600; fi", "ping -c 1 10.79.0.1")
	h.Run("systemd-run --quiet " + kit.PushSite)
	h.Until("test -d /root/interrupted")

	h.CutPower()
	h.RemoveAddress()
	h.PowerOn()
	h.Until(kit.KnowsLeader, "pacectl output host1 --json") // Both units run.
	h.RestoreAddress()

	h.Until(`pacectl machines --json | grep -E '"configuration":"(up to date|failed)"'`).Contains("up to date")
}
