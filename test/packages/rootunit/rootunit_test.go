//go:build linux && packages

// Package rootunit tests what systemd does to a bundle's scripts: their daemons, their mounts and their folder.
package rootunit

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

const (
	rootUnit = "pace-node-bundle.service"
	run      = "pacectl run host1 --key=/root/ops "
)

// daemon returns a command that starts a daemon, unless it runs. At SIGTERM, the daemon creates /root/NAME.ended.
func daemon(name string) string {
	return "pgrep -x " + name + " || { cp /bin/sh /root/" + name + "; setsid /root/" + name +
		` -c 'trap ": >/root/` + name + `.ended; exit" TERM; while :; do sleep 1; done' >/dev/null 2>&1 & }`
}

// outliveTheUnit checks that the same processes run after the root unit has stopped.
func outliveTheUnit(h *kit.Host, names ...string) {
	var find []string
	for _, name := range names {
		find = append(find, "pgrep -ox "+name)
	}
	before := h.Run(find...).Output
	h.Run("systemctl stop " + rootUnit)
	h.Run(find...).Prints(before)
}

// sandbox gives the root unit a drop-in with these settings.
func sandbox(h *kit.Host, settings ...string) {
	h.Override("pace-node-bundle", settings...)
	h.Run("systemctl stop " + rootUnit)
}

const dropIn = "/etc/systemd/system/pace-node-bundle.service.d/test.conf"

func TestDaemonsAndMounts(t *testing.T) {
	h := kit.BootFleet(t, kit.New, 1, 0)[0]

	t.Log("the daemons of apply, a then command and a run live on")
	h.Write("/root/site/shop.tar", "first")
	h.Write("/root/site/pace.yaml", "files: [{from: shop.tar, to: /var/tmp/shop.tar, then: sh /root/then}]")
	h.Write("/root/then", daemon("of-then"))
	h.Write("/root/command", daemon("of-run"))
	h.WriteScript("apply", daemon("of-apply"))
	h.Run(kit.PushSite, run+"-- sh /root/command")
	outliveTheUnit(h, "of-apply", "of-then", "of-run")

	t.Log("with a /var/tmp of its own, the root unit refuses")
	sandbox(h, "PrivateTmp=yes")
	h.Write("/root/site/shop.tar", "second")
	h.Try(kit.PushSite).Fails().Contains(dropIn)
	h.Try(run + "-- touch /var/tmp/ran").Fails().Contains(dropIn)
	h.Run("cat /var/tmp/shop.tar").Prints("first")

	t.Log("the advice works")
	h.Run("rm "+dropIn, "systemctl daemon-reload && systemctl restart "+rootUnit)
	h.Run("pacectl apply host1", "cat /var/tmp/shop.tar").Contains("second")
}
