//go:build linux && packages && nightly

package files

import (
	"strings"
	"testing"

	"pace-node/test/packages/kit"
)

const (
	units = "/etc/systemd/system/"

	shopEntry    = "  - {from: shop.service, to: " + units + ", then: systemctl restart shop}"
	timerCommand = "then: 'if [ -e " + units + "job.timer ]; then systemctl restart job.timer; " +
		"else systemctl stop job.timer; fi'}"
	timerEntries = "  - {from: job/, to: " + units + ", " + timerCommand + "\n" +
		"  - {link: ../job.timer, to: " + units + "timers.target.wants/job.timer, " + timerCommand

	runningShop = `tr '\0' ' ' </proc/$(systemctl show -p MainPID --value shop)/cmdline`
	pushAnyway  = kit.PushSite + " --canary=host2 --yes"
)

func TestUnitsFollowTheirFiles(t *testing.T) {
	hosts := kit.BootFleet(t, kit.New, 1, 1)
	voter, canary := hosts[0], hosts[1]
	writeShop := func(program string) {
		voter.Write("/root/site/shop.service", "[Service]", "Type=exec", "Restart=always", "ExecStart="+program)
	}
	shopRuns := func(program string) {
		t.Helper()
		for _, h := range hosts {
			h.Run(runningShop).Prints(program)
		}
	}

	writeShop("/bin/sleep 1001")
	voter.Write("/root/site/job/job.service", "[Service]", "ExecStart=/bin/true")
	voter.Write("/root/site/job/job.timer", "[Timer]", "OnCalendar=yearly")
	voter.Write("/root/site/pace.yaml", "files:", shopEntry, timerEntries)
	voter.Run(kit.PushSite)
	shopRuns("/bin/sleep 1001")
	canary.Run("systemctl is-active job.timer")

	// A broken unit fails on the canary, and the revert runs the good one again.
	writeShop("/nonexistent")
	voter.Try(pushAnyway).Exits(1).Contains("reverted to #1")
	shopRuns("/bin/sleep 1001")
	voter.Run("! grep nonexistent " + units + "shop.service")

	// So does a broken drop-in, which the revert removes.
	writeShop("/bin/sleep 1001")
	voter.Write("/root/site/bad.conf", "[Service]", "ExecStart=", "ExecStart=/nonexistent")
	voter.Write("/root/site/pace.yaml", "files:", shopEntry, timerEntries,
		"  - {from: bad.conf, to: "+units+"shop.service.d/, then: systemctl restart shop}")
	voter.Try(pushAnyway).Exits(1).Contains("reverted to #1")
	shopRuns("/bin/sleep 1001")

	// One push changes a unit, and removes the timer.
	writeShop("/bin/sleep 1002")
	voter.Write("/root/site/pace.yaml", "files:", shopEntry)
	voter.Run(pushAnyway)
	shopRuns("/bin/sleep 1002")
	canary.Run("systemctl list-units --all --no-legend 'job.*'").Prints()

	voter.Run("pacectl rollback 1 --key=/root/ops --soak=0 --yes")
	shopRuns("/bin/sleep 1001")
	canary.Run("systemctl is-active job.timer")
}

// leaseHolder keeps a lease on eve's keys. It takes a new one whenever the kernel has broken the last.
const leaseHolder = `import fcntl, os, signal, time
signal.signal(signal.SIGIO, signal.SIG_IGN)
keys = os.open("/home/eve/.ssh/authorized_keys", os.O_RDWR)
while True:
    fcntl.fcntl(keys, fcntl.F_SETLEASE, fcntl.F_WRLCK)
    open("/tmp/leased", "w").close()
    time.sleep(0.01)`

func TestEveCannotStopHerRemoval(t *testing.T) {
	const (
		keys     = "/home/eve/.ssh/authorized_keys"
		sudoRule = "/etc/sudoers.d/eve"
		asEve    = "runuser -u eve -- "
		motd     = "  - {from: keys, to: /etc/motd}"
	)
	h := kit.BootFleet(t, kit.New, 1, 0)[0]
	h.Run("useradd -m eve", "install -d -o eve -m 700 /home/eve/.ssh")
	h.Write("/srv/lease.py", leaseHolder)
	h.Write("/root/site/keys", "her key")
	h.Write("/root/site/sudo", "eve ALL=(ALL) NOPASSWD: ALL")

	for _, obstacle := range []struct{ put, remove string }{
		{
			asEve + "sh -c 'mv " + keys + " ~/keys && mkdir -p " + keys + "/x'",
			"rm -r " + keys + "; mv ~eve/keys " + keys,
		},
		{"systemd-run --unit=lease --uid=eve python3 /srv/lease.py", "systemctl stop lease"},
	} {
		h.Write("/root/site/pace.yaml", "files:", motd,
			"  - {from: keys, to: "+keys+", owner: eve}", "  - {from: sudo, to: "+sudoRule+", mode: '0440'}")
		h.Run(kit.PushSite+" --yes", asEve+"sudo -n true") // control

		h.Run(obstacle.put)
		h.Until("test -e /tmp/leased || test -d " + keys)
		h.Write("/root/site/pace.yaml", "files:", motd)
		push := h.Run(kit.PushSite + " --yes")
		_, push.Output, _ = strings.Cut(push.Output, "is on 1 of 1") // The list before the push has her keys too.
		push.Contains("host1: " + keys).Omits(sudoRule)
		h.Run("test ! -e "+sudoRule, "! "+asEve+"sudo -n true")
		h.Run("pacectl machines drifted").Contains("host1")

		h.Run(obstacle.remove, "pacectl apply host1", "test ! -e "+keys)
		h.AwaitMachines(0, "drift", keys)
	}
}
