//go:build linux && packages

package setup

import (
	"crypto/rand"
	"os"
	"testing"

	"pace-node/test/packages/kit"
)

// TestWorstDay loses the only voter, and restores its backup on an empty host. Nobody logs in to the kiosk, which is
// behind NAT, and knows the voter only by a DNS name and port 443.
func TestWorstDay(t *testing.T) {
	hosts := kit.BootLAN(t, 4)
	alder, dogwood, kiosk := hosts[1], hosts[2], hosts[3]
	password, passphrase, secret := "it's $"+rand.Text(), rand.Text(), rand.Text()
	answers := map[string]string{
		`[Pp]assword for sudo on \w+:`: password, `[Pp]assphrase of the backup:`: passphrase,
		`Once more:`: passphrase, `Type restore to confirm:`: "restore",
	}
	pointName := func(address string) {
		for _, h := range hosts {
			names := "127.0.0.1 localhost\n" + address + " fleet.example.net\n"
			kit.Must(t, os.WriteFile(h.Path("/etc/hosts"), []byte(names), 0o644))
		}
	}

	w := newWorkstation(t, hosts[0])
	w.allow(alder, "alder", password, knownHostKey)
	w.allow(dogwood, "dogwood", password, knownHostKey, "ControlMaster auto", "ControlPath ~/.ssh/shared-%C",
		"ControlPersist 10m")
	site := alder.NewSite(1)
	site.AllowOnly("tcp dport 443")
	kiosk.MoveTo(site)
	pointName("10.79.0.2")

	w.does("ssh-keygen -q -t ed25519 -N '' -f ops && ssh-keygen -q -t ed25519 -N '' -f mallory")
	alder.Install(kit.New, "PACE_DISCOVERY=", "PACE_ADVERTISE=fleet.example.net", "PACE_LISTEN_PUBLIC=:443")
	alder.Copy(w.Path("/home/alice/ops.pub"), "/srv")
	alder.Run("pacectl trust /srv/ops.pub", "usermod -aG pace-admin alice")
	w.does("pacectl use alder --key=ops && pacectl invite --key=ops.pub >invite")
	kiosk.Install(kit.New, "PACE_DISCOVERY=", w.Run("cat /home/alice/invite").Output)
	alder.AwaitMachines(2, "status", "online")

	kit.Must(t, os.WriteFile(w.Path("/srv/secret"), []byte(secret), 0o644))
	w.does("pacectl trust --fleet mallory.pub && pacectl label host2 role=server --no-wait")
	w.does("pacectl secret set token --all </srv/secret")
	w.does(`mkdir site && printf '#!/bin/sh\necho "monday $PACE_LABEL_role" >/root/applied\n' >site/apply`)
	w.does("pacectl push site --soak=0")

	// Mallory's key is removed after the backup.
	argumentLists := watchArguments(t)
	w.types("pacectl backup fleet.backup", answers).Exits(0)
	w.does("pacectl trust --fleet --remove mallory.pub")
	const restore = "pacectl restore fleet.backup --to=dogwood"
	w.types(restore, answers).Exits(4).Contains("alder")
	dogwood.Run("test ! -e /usr/bin/pace-node")

	alder.PowerOff()
	pointName("10.79.0.3")

	// The connection breaks before the restore, and then after it. Meanwhile, somebody has trusted Mallory's key.
	const breakConnection = "kill $(pgrep -u alice sshd); exit 1"
	dogwood.Write("/usr/local/bin/systemctl", "#!/bin/sh",
		`[ "$1" != stop ] || { rm $0; `+breakConnection+`; }`, `exec /usr/bin/systemctl "$@"`)
	dogwood.Run("chmod +x /usr/local/bin/systemctl")
	w.types(restore, answers).Exits(5)
	dogwood.Copy(w.Path("/home/alice/mallory.pub"), "/srv")
	dogwood.Run("pacectl trust /srv/mallory.pub", "systemctl start pace-node")

	dogwood.Write("/usr/local/bin/gpasswd", "#!/bin/sh", "rm $0; "+breakConnection)
	dogwood.Run("chmod +x /usr/local/bin/gpasswd")
	w.types(restore, answers).Exits(5)
	key := dogwood.Node().Key
	mallory := w.Run("ssh-keygen -lf /home/alice/mallory.pub | cut -d' ' -f2").Output
	dogwood.Run("pacectl trust").Contains("signer list").Omits(mallory)

	w.types(restore, answers).Exits(0).Contains("2 of 2")
	dogwood.Run("pacectl node --json").Contains(key)
	dogwood.Run("test ! -e /root/applied")
	w.does("pacectl rollout resume")
	dogwood.Until("cat /root/applied").Prints("monday server")
	w.does("sed -i s/monday/tuesday/ site/apply && pacectl push site --soak=0")
	kiosk.Run("grep tuesday /root/applied")
	dogwood.Until("pacectl status --check")
	dogwood.Run("pacectl trust").Omits(mallory)

	// Nothing has leaked. As a control, the same search finds what Alice leaks on purpose.
	running := []*kit.Host{w.Host, dogwood, kiosk}
	secrets := []string{password, passphrase}
	if found := search(t, running, argumentLists(), secrets); found != "" {
		t.Errorf("a password or passphrase is in: %s", found)
	}
	if found := search(t, running[:1], "", []string{secret}); found != "" {
		t.Errorf("the workstation has the fleet's secret in: %s", found)
	}
	argumentLists = watchArguments(t)
	dogwood.Run("head -1 /srv/secrets >/tmp/leak", leakAsArgument+`"$(tail -1 /srv/secrets)"`)
	if found := search(t, running[1:2], argumentLists(), secrets); found != "arguments journal /tmp/leak" {
		t.Errorf("the control was found in: %s", found)
	}
}
