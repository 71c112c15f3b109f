//go:build linux && packages && nightly

package setup

import (
	"strings"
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

func TestInitSignsLabelsAfterAWrongPassphrase(t *testing.T) {
	hosts := kit.BootLAN(t, 4)
	alder, birch := hosts[1], hosts[2]
	w := newWorkstation(t, hosts[0])
	for name, h := range map[string]*kit.Host{"alder": alder, "birch": birch, "cedar": hosts[3]} {
		w.allow(h, name, "", knownHostKey)
	}
	alder.Found(kit.New)
	birch.Install(kit.New)
	alder.Approve(birch.Run("pace-node --print-identity"))
	birch.Await("mode", "learner")
	alder.Until("pacectl label host2 site=bergen", "pacectl label host3 site=oslo")
	w.does("ssh-keygen -q -t ed25519 -N sesame -f ops")

	initFleet := func(passphrase string, prompts int) kit.Result {
		t.Helper()
		answers := map[string]string{`\(yes, no\)`: "yes", "[Pp]assphrase for.*:": passphrase}
		result := w.types("pacectl init alder birch --key=ops", answers)
		if asked := strings.Count(result.Output, "Passphrase for"); asked != prompts {
			t.Errorf("init has asked for the passphrase %d times, want %d", asked, prompts)
		}
		return result
	}
	initFleet("barley", 3).Exits(1)
	initFleet("sesame", 0).Exits(0).Contains("pacectl label " + birch.Node().ID).Omits("site=oslo")
	answers := map[string]string{"[Pp]assphrase for.*:": "sesame"}
	w.types("pacectl label host2 site=bergen", answers).Exits(0)
	w.types("pacectl label host3 site=oslo", answers).Exits(0)

	// Nothing is left to sign, although no bundle has brought the labels yet. Nor does an invite's label need that.
	initFleet("sesame", 0).Exits(0).Omits("pacectl label")
	w.does("pacectl add cedar --label=site=molde --yes")
	w.does("pacectl add cedar --yes").Omits("pacectl label")

	w.does("pacectl new site")
	w.types("pacectl push site --soak=0", answers).Exits(0)
	w.types(`pacectl run --all -- printenv PACE_LABEL_site`, answers).Exits(0).Contains("bergen", "oslo", "molde")
}

func TestInitDoesNotAskAgainForTheKeyThatItCreates(t *testing.T) {
	hosts := kit.BootLAN(t, 2)
	w := newWorkstation(t, hosts[0])
	w.allow(hosts[1], "alder", "", knownHostKey)

	answers := map[string]string{`\(yes, no\)`: "yes", "[Pp]assphrase.*:": "sesame"}
	w.types("pacectl init alder --label=site=oslo", answers).Exits(0).Omits("Passphrase for /")
	w.does("pacectl machines").Contains("site=oslo")
}
