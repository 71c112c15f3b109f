//go:build linux && packages && nightly

package setup

import (
	"strings"
	"testing"

	"pace-node/test/packages/kit"
)

// The voter alder is behind NAT. birch can reach it only at the address that Alice's ssh uses.
func TestTheSameCommandFinishesTheJob(t *testing.T) {
	hosts := kit.BootLAN(t, 3)
	alder, birch := hosts[1], hosts[2]
	site := alder.NewSite(1)
	alder.MoveTo(site)
	site.Run("nft 'table ip nat { chain in { type nat hook prerouting priority -100; " +
		"iifname wan tcp dport { 22, 6674 } dnat to 192.168.1.2; }; }'")

	w := newWorkstation(t, hosts[0])
	shared := []string{knownHostKey, "ControlMaster auto", "ControlPath ~/.ssh/shared-%C", "ControlPersist 10m"}
	w.allow(alder, "alder", "", append(shared, "HostName "+site.Address())...)
	w.allow(birch, "birch", "", shared...)
	const initFleet = "pacectl init alder birch --label=site=lab --firewall-allow=10.0.0.0/8"

	// Two names for one machine change nothing.
	w.try("pacectl init birch alice@birch --yes").Fails().Contains("one machine")
	birch.Run("test ! -e /usr/bin/pace-node")

	// The workstation is killed at each step, once.
	w.Copy("testdata/killing-ssh", "/usr/local/bin/ssh")
	const killed = 128 + 9
	for {
		if result := w.try(initFleet + " --yes; exit $?"); result.Status != killed {
			result.Exits(0)
			break
		}
		for _, h := range hosts[1:] {
			h.Until("! pgrep -u root -x sudo") // The host finishes the script that it has got.
		}
	}
	w.Run("rm /usr/local/bin/ssh", "cat /home/alice/steps").Contains("/usr/bin/.pace-node", "gpasswd", "join", "revoke")

	const bothAreSetUp = `pacectl machines site=lab online | grep -c '^host'`
	w.does(bothAreSetUp).Prints("2")
	oldKey := w.does("ssh-keygen -lf .config/pace-node/id_signing_*.pub | cut -d' ' -f2").Output
	for _, h := range hosts[1:] {
		h.Run("pacectl trust --json | grep -o 'SHA256:[^\"]*'").Prints(oldKey)
		h.Run("cat /etc/default/pace-node").Contains("PACE_FIREWALL_ALLOW=10.0.0.0/8", "REPLY_PORT=6682")
		h.Run("ls -A /usr/bin /etc/systemd/system").Omits(".pace-node.").Omits("pace-node.service.d")
	}

	// Alice loses her computer. The same command gives the same fleet a new key.
	fleetID := alder.Node().Fleet()
	w.does("rm -r .config/pace-node")
	w.try(initFleet + " --yes").Exits(2) // That could be a stranger's fleet, so a person must look at the plan.
	w.types(initFleet, map[string]string{`\(yes, no\)`: "yes", `[Pp]assphrase .*:`: ""}).Exits(0).Contains(fleetID[:8])
	w.does("pacectl run --all -- true")
	for _, h := range hosts[1:] {
		if trusted := h.Run("pacectl trust").Output; strings.Contains(trusted, oldKey) {
			t.Errorf("host %d trusts:\n%s", h.Number, trusted)
		}
	}

	// birch is reset, and asks to join that fleet again. It can still found a fleet of its own, without alder.
	birch.Run("systemctl stop pace-node", "pace-node --reset-identity",
		"pace-node --install-service --fleet-seed="+site.Address())
	birch.Await("mode", "pending")
	birch.Run("sed -i /^PACE_FLEET_SEED/d /etc/default/pace-node")
	w.try("pacectl init birch alder --yes").Exits(4)
	w.does("pacectl init birch --yes")
	w.does("pacectl machines | grep ^host").Contains("host3").Omits("host2")
	if alder.Node().Fleet() != fleetID {
		t.Error("alder has left its fleet")
	}
}
