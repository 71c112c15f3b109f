//go:build linux && packages

package remote

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"pace-node/internal/util/display"
	"pace-node/test/packages/kit"
)

const (
	voterAddress = "10.79.0.1"
	fleetName    = "fleet.example.net" // see pointName

	proxyPassword = "sesame-4711"
	proxyAddress  = "10.79.0.2:3128"
	proxyURL      = "http://kiosk:" + proxyPassword + "@" + proxyAddress

	// operatorKey logs in to the voter, and signs. Its owner is the account alice on the workstation.
	operatorKey = "/home/alice/.ssh/id_ed25519"
)

// world is the network of the package's comment.
// To change it, also see kit.Host's Wipe, PowerOff, MoveTo and SetAddress, and kit.Site's Throttle.
type world struct {
	t     *testing.T
	hosts []*kit.Host

	voter       *kit.Host
	workstation *kit.Host
	pinned      *kit.Host // in the shop
	only443     *kit.Host // in the clinic
	proxied     *kit.Host // in the office

	shop   *kit.Site
	clinic *kit.Site
	office *kit.Site
}

func newWorld(t *testing.T) *world {
	hosts := kit.BootLAN(t, 5)
	w := &world{t: t, hosts: hosts,
		voter: hosts[0], workstation: hosts[1], pinned: hosts[2], only443: hosts[3], proxied: hosts[4]}

	w.shop = w.voter.NewSite(1)
	w.clinic = w.voter.NewSite(2)
	w.clinic.AllowOnly("tcp dport 443")
	w.office = w.voter.NewSite(3)
	w.office.AllowOnly("ip daddr 10.79.0.2 tcp dport 3128")

	w.pinned.MoveTo(w.shop)
	w.only443.MoveTo(w.clinic)
	w.proxied.MoveTo(w.office)
	w.pointName(voterAddress)
	w.startProxy()
	w.openWorkstation()
	return w
}

// step runs a subtest, unless an earlier one has failed.
func (w *world) step(name string, run func()) {
	parent := w.t
	if parent.Failed() {
		return
	}

	defer func() { w.t = parent }()
	parent.Run(name, func(t *testing.T) {
		w.t = t
		for _, h := range w.hosts {
			h.Use(t)
		}
		run()
	})
}

func (w *world) learners() []*kit.Host { return []*kit.Host{w.pinned, w.only443, w.proxied} }

// pointName stands in for DNS: it makes fleetName mean an address. The host in the office learns nothing.
// Call it again after a host was wiped. A running node may remember the old address for 5 seconds.
func (w *world) pointName(address string) {
	for _, h := range w.hosts {
		names := "127.0.0.1 localhost\n"
		if h != w.proxied {
			names += address + " " + fleetName + "\n"
		}
		kit.Must(w.t, os.WriteFile(h.Path("/etc/hosts"), []byte(names), 0o644))
		kit.Must(w.t, os.WriteFile(h.Path("/etc/resolv.conf"), []byte("nameserver 127.0.0.1\n"), 0o644))
	}
}

// startProxy starts a proxy that wants a password, and connects only to port 443.
func (w *world) startProxy() {
	w.workstation.Write("/etc/tinyproxy.conf", "Port 3128", "ConnectPort 443", "BasicAuth kiosk "+proxyPassword)
	w.workstation.Run("systemd-run -q --unit=proxy tinyproxy -d -c /etc/tinyproxy.conf")
}

// openWorkstation gives Alice pacectl, a key, and a bundle in the folder site. No node runs there.
func (w *world) openWorkstation() {
	deb := w.workstation.Package(kit.New, "deb")
	w.workstation.Run("dpkg -x "+deb+" /tmp/deb", "cp -a /tmp/deb/usr/bin/* /usr/bin", "useradd -m alice")
	w.does("ssh-keygen -q -t ed25519 -N '' -C alice -f " + operatorKey + " && mkdir site")
	w.does(`printf 'Host voter\nHostName ` + fleetName + `\nStrictHostKeyChecking accept-new\n' >.ssh/config`)
	w.workstation.Write("/home/alice/site/apply", applyScript)
}

// applyScript records the bundle's version, the label role, and the secrets.
const applyScript = `#!/bin/sh -e
echo "$PACE_LABEL_role" >/root/role
cat "$PACE_PROVISIONED"/secrets/* >/root/secrets 2>/dev/null || true
cat version >>/root/applied`

// try types a command in Alice's home folder on the workstation. With -v, the test prints a transcript.
func (w *world) try(command string) kit.Result {
	w.t.Helper()
	result := w.workstation.Try("runuser -l alice -c " + display.SingleQuote(command))
	w.t.Logf("$ %s\n%s", command, result.Output)
	return result
}

// does is like try, but the command must succeed.
func (w *world) does(command string) kit.Result {
	w.t.Helper()
	return w.try(command).Exits(0)
}

// install installs the package with discovery off. The settings have the form NAME=VALUE.
func (w *world) install(h *kit.Host, settings ...string) {
	w.t.Helper()
	h.Install(kit.New, append([]string{"PACE_DISCOVERY="}, settings...)...)
}

// installVoter installs the package on a host that machines reach as fleetName, on ports 443 and 6674.
func (w *world) installVoter(h *kit.Host) {
	w.t.Helper()
	w.install(h, "PACE_ADVERTISE="+fleetName, "PACE_LISTEN_PUBLIC=:443")
}

// allowLogin starts a host's sshd, and lets Alice log in. Her account has only the rights of the group pace-admin.
// The workstation forgets all host keys, because the host may have taken over another host's name.
func (w *world) allowLogin(h *kit.Host) {
	w.t.Helper()
	h.Run("useradd -m -G pace-admin alice", "systemctl start ssh")
	h.Write("/home/alice/.ssh/authorized_keys", w.workstation.Run("cat "+operatorKey+".pub").Output)
	w.workstation.Run("rm -f /home/alice/.ssh/known_hosts")
}

func (w *world) foundFleet() {
	w.installVoter(w.voter)
	w.voter.Await("mode", "solitary")
	w.allowLogin(w.voter)
	w.voter.Run("pacectl trust /home/alice/.ssh/authorized_keys")
	w.does("pacectl use voter")
}

// invite returns the setting PACE_JOIN for one machine, which then trusts Alice's key.
func (w *world) invite(flags ...string) string {
	w.t.Helper()
	w.does(fmt.Sprintf("pacectl invite --key=%s.pub %s >invite", operatorKey, strings.Join(flags, " ")))
	return w.workstation.Run("cat /home/alice/invite").Output
}

// addLearner installs the package with a new invite, and waits until the host has joined. It may be in any site.
func (w *world) addLearner(h *kit.Host, settings ...string) {
	w.t.Helper()
	w.install(h, append(settings, w.invite())...)
	h.Await("mode", "learner")
}

func (w *world) joinLearners() {
	w.addLearner(w.pinned, "PACE_FLEET_ID="+w.voter.Node().FleetID)
	w.addLearner(w.only443)
	w.addLearner(w.proxied, "PACE_PROXY="+proxyURL, "PACE_SSH_PORT=22")
	w.voter.AwaitMachines(4, "status", "online")
}

// push pushes the bundle with a new version, and waits for the rollout.
// It needs --yes, because it may replace the push with which the ssh step has set up one machine.
func (w *world) push(version string) {
	w.t.Helper()
	w.does("echo " + version + " >site/version && pacectl push site --soak=0 --yes")
}

// awaitApplied waits until the last bundle that each host has applied has this version.
func awaitApplied(version string, hosts ...*kit.Host) {
	for _, h := range hosts {
		h.Until("tail -1 /root/applied | grep -x " + version)
	}
}
