//go:build linux && packages

// Package outage tests crashes and power cuts on Debian machines.
package outage

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

func TestVotersSurviveOutages(t *testing.T) {
	hosts := kit.BootVoters(t)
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
