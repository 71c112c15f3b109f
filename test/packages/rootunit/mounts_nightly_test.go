//go:build linux && packages && nightly

package rootunit

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestOnlyOtherMountsAreRefused(t *testing.T) {
	h := kit.BootFleet(t, kit.New, 1, 0)[0]
	h.WriteScript("apply", "mkdir -p /srv/own", "mountpoint -q /srv/own || mount -t tmpfs none /srv/own")
	h.Run(kit.PushSite, "mountpoint /srv/own")

	for _, settings := range [][]string{
		{"ProtectHome=yes"}, {"ProtectSystem=strict"}, {"BindPaths=/root:/srv"}, {"InaccessiblePaths=/srv"},
		{"PrivateMounts=yes"}, // The machine would lack what a script mounts.
		{"PrivateTmp=yes", "CapabilityBoundingSet=~CAP_SYS_PTRACE", "ProtectProc=invisible"},
	} {
		t.Log(settings)
		sandbox(h, settings...)
		h.Try(run + "-- true").Fails().Contains(dropIn)
		h.Try("pacectl doctor").Fails().Contains(dropIn)
	}

	t.Log("the status says so after a boot")
	h.Reboot()
	h.Until("pacectl status | grep " + dropIn)

	t.Log("other limits are allowed, and so is LXC's drop-in for all services")
	h.Write("/run/systemd/system/service.d/zzz-lxc-service.conf", "[Service]", "ProcSubset=all", "ProtectProc=default",
		"ProtectControlGroups=no", "ProtectKernelTunables=no", "NoNewPrivileges=no", "PrivateTmp=no", "ReadWritePaths=")
	sandbox(h, "MemoryMax=1G", "Nice=5", "CapabilityBoundingSet=~CAP_SYS_PTRACE", "PrivateTmp=yes")
	h.Run("pacectl apply host1")

	t.Log("a mount that appears while the root unit runs is no difference")
	h.Run("systemd-run --quiet --setenv=HOME=/root " + run + "-- sh -c ': >/root/began; sleep 600'")
	h.Until("test -e /root/began")
	h.Run("mount -t tmpfs none /mnt", run+"-- touch /mnt/seen", "test -e /mnt/seen", "pacectl apply host1")
}
