//go:build linux && packages && nightly

package setup

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestLabelsAreWrittenOnce(t *testing.T) {
	hosts := kit.BootLAN(t, 4)
	db, web, late := hosts[1], hosts[2], hosts[3]
	w := newWorkstation(t, hosts[0])
	for name, h := range map[string]*kit.Host{"host2": db, "host3": web, "host4": late} {
		w.allow(h, name, "", knownHostKey)
	}
	w.does("mkdir site && touch site/empty")
	w.Write("/home/alice/site/pace.yaml", "soak: 0s", "machines:",
		"  host2: {labels: {db: yes}}", "  host3: {labels: {web: yes}}", "  host4: {labels: {web: yes}}", "files:",
		"  - {from: empty, to: /etc/db, only: db=yes}", "  - {from: empty, to: /etc/web, only: web=yes}")

	// The plan names the voter's firewall. Where none is active, --firewall-allow says that it has opened nothing.
	const initFleet = "pacectl init host2 alice@host3 --labels-from=site"
	db.Run("chmod +x /usr/sbin/ufw", "ufw allow 22/tcp", "ufw --force enable")
	w.does(initFleet+" --dry-run").Contains("db=yes", "web=yes", "--firewall-allow")
	w.does(initFleet + " --firewall-allow=10.0.0.0/8 --yes").Contains("host3 says").Omits("host2 says")
	w.does("pacectl push site")
	db.Run("test -e /etc/db", "test ! -e /etc/web")
	web.Run("test -e /etc/web", "test ! -e /etc/db")

	// Without the flag, a listed host waits. With it, the same command labels members too, even the voter.
	w.does("pacectl add host4 --yes")
	db.Until("pacectl show host4 | grep 'blocked.* pacectl label .* web=yes'")
	w.does("pacectl add host2 host3 host4 --labels-from=site --yes")
	late.Run("test -e /etc/web")
	w.does("pacectl status --check")
}
