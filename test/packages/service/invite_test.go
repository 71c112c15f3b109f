//go:build linux && packages

package service

import (
	"strings"
	"testing"

	"pace-node/test/packages/kit"
)

const (
	key     = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAINdamAGCsQq31Uv+08lkBzoO4XLz2qYjJa8CGmj3B1Ea"
	trusted = "/etc/pace-node/trusted-keys"
)

// With an invite, installing the package or the service is enough to join and to trust a key.
func TestInviteAtInstall(t *testing.T) {
	const forgetKey = "rm " + trusted + " /etc/pace-node/key-history"
	hosts := kit.BootLAN(t, 2)
	leader, h := hosts[0], hosts[1]
	leader.Install(kit.New)
	leader.Until(kit.KnowsLeader)
	leader.Write("/root/ops.pub", key)
	invite := leader.Run("pacectl invite --uses=4 --key=/root/ops.pub 2>/dev/null").Output
	awaitJoin := func() {
		t.Helper()
		h.Await("mode", "learner")
		h.Until("test ! -e /var/lib/pace-node/invite", kit.KnowsLeader)
	}

	h.Install(kit.New, invite)
	awaitJoin()
	h.Run("cat "+trusted, "systemctl is-active pace-node-bundle.socket").Contains(key)
	h.Try("grep -rlsE 'pace1-[A-Za-z0-9_-]{40}' /etc /var/log /var/cache/debconf").Prints()

	h.Run("pacectl leave --yes", forgetKey, invite+" pace-node --install-service")
	awaitJoin()
	h.Run("cat " + trusted).Contains(key)

	// Every account can read the settings. So a start moves an invite from there to its private file.
	const settings = "/etc/default/pace-node"
	const doctor = "pacectl doctor --json"
	const badSettings = `"check":"settings"`
	const exposed = "grep -rlsE 'pace1-[A-Za-z0-9_-]{40}|horse' /etc/default /etc/pace-node"
	h.Run("pacectl leave --yes", forgetKey, "echo "+invite+" >>"+settings)
	h.Try(doctor).Fails().Contains(badSettings).Omits("sudo sed")
	h.Run("systemctl restart pace-node")
	h.Try(exposed).Prints()
	awaitJoin()
	h.Run("cat "+trusted, "systemctl is-active pace-node-bundle.socket").Contains(key)
	h.Try(doctor).Omits(badSettings)

	// A member trusts no key from there. The options file and a proxy's password follow the same rule.
	inOptions := strings.Replace(invite, "PACE_JOIN=", "join: ", 1)
	h.Run(forgetKey, "cp "+options+" /root/options", "echo '"+inOptions+"' >>"+options)
	h.Run("echo PACE_PROXY=http://bob:horse@127.0.0.1:9 >>" + settings)
	h.Run("echo 'proxy: http://eve:horse@127.0.0.1:9' >>"+options, "systemctl restart pace-node")
	h.Try(exposed).Prints()
	h.Run("test ! -e "+trusted, "grep bob /var/lib/pace-node/proxy-password", "grep bob@127.0.0.1:9 "+settings)
	h.Run("sed -i /^PACE_PROXY/d "+settings, "cp /root/options "+options)

	// Root takes no invite from a file that the service can change. The log and the doctor warn of it.
	h.Run("systemctl restart pace-node")
	h.Until(kit.KnowsLeader)
	h.Run("pacectl leave --yes", "echo "+invite+" >>"+settings, "chown pace-node "+settings)
	h.Run("systemctl restart pace-node")
	awaitJoin()
	h.Run("test ! -e "+trusted, "test ! -e /var/lib/pace-node/trusted-keys")
	h.Until("journalctl -u pace-node | grep PACE_JOIN")
	h.Try(doctor).Fails().Contains(badSettings)

	// Closing the file stops the service.
	h.Try("chown root "+settings, "chmod 600 "+settings, "systemctl restart pace-node").Fails()
	h.Until("journalctl -u pace-node | grep 'chmod 644'")
	h.Try(doctor).Fails().Contains(badSettings, settings).Omits("pace1-")

	// The fix that they suggest works on a machine that has already joined.
	h.Run("sed -i /^PACE_JOIN/d "+settings, "chmod 644 "+settings, "systemctl restart pace-node")
	h.Run(invite+" pacectl join", "cat "+trusted).Contains(key)
	h.Try(doctor).Omits(badSettings)

	// A value that is no invite exposes nothing.
	h.Run("echo 'join: none' >>"+options, "systemctl restart pace-node")
	h.Try(doctor).Omits(badSettings)
	h.Run("pacectl node --json").Omits("invite-exposed")
}
