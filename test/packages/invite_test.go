//go:build linux && packages

package packages

import "testing"

// TestInviteAtInstall: with an invite, installing the package or the service is enough to join and to trust a key.
func TestInviteAtInstall(t *testing.T) {
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAINdamAGCsQq31Uv+08lkBzoO4XLz2qYjJa8CGmj3B1Ea"
	const trusted = "/etc/pace-node/trusted-keys"
	l := boot(t, 2)
	l.push("deb", 1, 2)
	l.install(1, newVersion)
	l.until(1, patience, leaderKnown)
	setting := l.run(1, "echo "+key+" >/root/ops.pub; pacectl invite --uses=3 --key=/root/ops.pub 2>/dev/null")
	joined := func() {
		t.Helper()
		l.until(2, patience, `pacectl node --json | grep -q '"mode":"learner"' && test ! -e /var/lib/pace-node/invite`)
		l.until(2, patience, leaderKnown)
	}

	l.install(2, newVersion, setting)
	joined()
	l.run(2, "grep -qF '"+key+"' "+trusted+" && systemctl is-active pace-node-bundle.socket")
	l.same("leaks", l.run(2, "grep -rlsE 'pace1-[A-Za-z0-9_-]{40}' /etc /var/log /var/cache/debconf; :"), "")

	l.run(2, "pacectl leave --yes && rm "+trusted+" && "+setting+" pace-node --install-service")
	joined()
	l.run(2, "grep -qF '"+key+"' "+trusted)

	// The service can join with an invite, but it cannot trust the key.
	l.run(2, "pacectl leave --yes && rm "+trusted)
	l.run(2, "systemctl set-environment "+setting+" && systemctl restart pace-node")
	joined()
	l.run(2, "test ! -e "+trusted+" && test ! -e /var/lib/pace-node/trusted-keys")
}
