//go:build linux && packages && nightly

package rootunit

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestDaemonsOutliveTheRootUnit(t *testing.T) {
	h := kit.BootFleet(t, kit.Old, 1, 0)[0]

	t.Log("each script may leave a daemon, also on a machine without D-Bus")
	h.Run("systemctl mask --now dbus.socket dbus.service")
	names := []string{"ready", "before-files", "apply", "check"}
	for _, script := range names {
		h.WriteScript(script, daemon("of-"+script))
	}
	h.Write("/root/site/motd", "hello")
	h.Write("/root/site/pace.yaml", "files:", "  - from: motd", "    to: /srv/motd")
	h.Run(kit.PushSite, run+"-- nginx")
	const all = "pgrep -ox of-ready && pgrep -ox of-before-files && pgrep -ox of-apply && pgrep -ox of-check && " +
		"pgrep -x nginx && curl -fsS localhost >/dev/null"
	pids := h.Run(all).Output

	t.Log("they outlive an exit, a crash and an upgrade")
	h.Until("! systemctl -q is-active " + rootUnit)
	h.Run("systemctl start "+rootUnit, "systemctl kill --signal=KILL "+rootUnit)
	h.Install(kit.New)
	h.Until(run + "-- true")
	h.Run(all).Prints(pids)
	h.Run("journalctl -u " + rootUnit).Omits("left-over")

	t.Log("a daemon may keep the output open, and print later")
	h.WriteScript("apply", "cp /bin/sh /root/talker",
		`setsid /root/talker -c 'until test -e /root/talk; do sleep 0.2; done; seq 100000 && : >/root/talked' &`)
	h.Run(kit.PushSite)
	outliveTheUnit(h, "talker")
	h.Run("touch /root/talk")
	h.Until("! pgrep -x talker", "! pgrep -x cat")
	h.Run("test -e /root/talked")

	t.Log("a shutdown lets them clean up, and is no failure of the command that has started it")
	h.Write("/root/command", daemon("of-run"), "until pgrep -x of-run; do sleep 0.1; done", "systemctl poweroff")
	h.Try(run + "-- sh /root/command")
	h.AwaitPowerOff()
	h.PowerOn()
	h.Run("test -e /root/of-apply.ended", "test -e /root/of-run.ended")
	h.Until("pacectl history host1").Omits("failed")
}

func TestScriptEndsWithoutItsDaemon(t *testing.T) {
	h := kit.BootFleet(t, kit.New, 1, 0)[0]
	h.Run("cp /bin/sleep /root/attached")
	// runuser starts a session, and passes a signal on only to its own child.
	h.Write("/root/hangs", daemon("detached"), "/root/attached 600 &", "runuser -c '/root/attached 600 | cat; true'")
	const bothRun = "test $(pgrep -cx attached) = 2"

	t.Log("a timeout")
	h.Try(run + "--timeout=3s -- sh /root/hangs").Fails().Contains("timed out")
	h.Until("! pgrep -x attached")
	outliveTheUnit(h, "detached")

	for _, stop := range []string{"systemctl restart ", "systemctl kill --kill-who=main --signal=KILL "} {
		t.Log(stop)
		h.Run("kill $(pgrep -ox detached) || true")
		h.Until("! pgrep -x detached")
		h.Run("systemd-run --quiet --setenv=HOME=/root " + run + "-- sh /root/hangs")
		h.Until(bothRun, "pgrep -x detached")
		h.Run(stop + rootUnit)
		h.Until("! pgrep -x attached")
		if stop == "systemctl restart " { // A crash is like a power cut for the script that runs.
			outliveTheUnit(h, "detached")
		}
	}

	t.Log("a background process that does not detach still fails its push")
	h.WriteScript("apply", "/root/attached 600 >/dev/null 2>&1 &")
	h.Try(kit.PushSite).Fails().Contains("attached")
	h.Until("! pgrep -x attached")
}

// Each of these daemons starts processes all the time, so some appear or end while systemd takes them over.
func TestBusyDaemonsAreAllKept(t *testing.T) {
	h := kit.BootFleet(t, kit.New, 1, 0)[0]
	h.Run("cp /bin/sh /root/busy")
	h.Write("/root/command", `setsid -f /root/busy -c 'for i in $(seq 50); do /bin/true; done; sleep 600; :' >&- 2>&-`)
	for range 20 {
		h.Run(run + "-- sh /root/command")
	}
	h.Run("systemctl stop " + rootUnit)
	h.Until("test $(pgrep -cx sleep) = 20")
}
