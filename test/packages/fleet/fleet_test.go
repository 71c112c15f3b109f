//go:build linux && packages

// Package fleet follows three Debian machines from installation to purge.
package fleet

import (
	"fmt"
	"testing"
	"time"

	"pace-node/test/bundletest"
	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

const exampleFile = "/etc/systemd/journald.conf.d/50-fleet.conf"

// fleet is three hosts. The operator works on the first.
type fleet struct {
	t                    *testing.T
	hosts                []*kit.Host
	first, second, third *kit.Host
}

// The fleet must survive good and bad bundles, an upgrade, crashes and power cuts.
func TestThreeHostsFormAFleet(t *testing.T) {
	hosts := kit.BootLAN(t, 3)
	f := &fleet{t, hosts, hosts[0], hosts[1], hosts[2]}
	step := func(name string, run func()) {
		start := time.Now()
		run()
		t.Logf("%s: %.1f s", name, time.Since(start).Seconds())
	}

	step("join by approval", f.joinByApproval)
	step("push the example", f.pushExample)
	step("join by invite", f.joinByInvite)
	step("privileges", f.checkPrivileges)
	step("failing bundle", func() { f.pushBrokenBundle("exit 100") })
	step("bundle that cuts the network", f.pushBrokenFirewall)
	step("promote", f.promote)
	step("upgrade", f.upgrade)
	step("crash and unplug", f.crashAndUnplug)
	step("power cut during a bundle", f.cutPowerDuringBundle)
	step("blackout", f.blackout)
	step("purge", f.purge)
}

// awaitMachines waits until a host lists count machines whose field has a value.
func awaitMachines(h *kit.Host, count int, field, value string) {
	const command = `test $(pacectl machines --json | grep -o '%q:%q' | wc -l) = %d || { pacectl machines; false; }`
	h.Until(fmt.Sprintf(command, field, value, count))
}

func (f *fleet) joinByApproval() {
	f.first.Found(kit.Old)
	f.second.Install(kit.Old)
	f.first.Approve(f.second.Run("pace-node --print-identity"))
	f.second.Await("mode", "learner")
}

// pushExample rolls out docs/examples/config-file, which must restart journald.
func (f *fleet) pushExample() {
	key := bundletest.NewKey(f.t).File
	f.first.Trust(key)
	f.second.Trust(key)
	f.first.Copy(key, "/root/ops")
	f.first.Run("mkdir /root/site")
	for _, name := range []string{"apply", "undo", "journald.conf"} {
		f.first.Copy(kit.Root+"docs/examples/config-file/"+name, "/root/site/"+name)
	}

	const invocation = "systemctl show -p InvocationID systemd-journald"
	before := f.second.Run(invocation).Output
	f.first.Run(kit.PushSite)
	f.second.Run("test -s "+exampleFile, invocation).Omits(before)
}

// joinByInvite checks that installing is enough to join, trust the key and get the bundle.
func (f *fleet) joinByInvite() {
	f.third.Install(kit.Old, f.first.Run("pacectl invite --key=/srv/ops.pub 2>/dev/null").Output)
	f.third.Until("test -s " + exampleFile)
	awaitMachines(f.first, 3, "configuration", "up to date")

	id := f.first.Node().Fleet()
	for _, h := range f.hosts {
		h.Until(`test $(pacectl machines --json | grep -o '"id"' | wc -l) = 3`)
		if got := h.Node().Fleet(); got != id {
			f.t.Fatalf("host %d is in fleet %s, want %s", h.Number, got, id)
		}
	}
	f.third.Until("systemctl show -p StatusText pace-node | grep -q 'learner " + id + "'")
}

// checkPrivileges checks that the service's account can change nothing that root runs or trusts.
func (f *fleet) checkPrivileges() {
	const keys = "/etc/pace-node/trusted-keys"
	const paths = keys + " /etc/pace-node /var/lib/pace-node-bundle /var/lib/pace-node" +
		" /usr/bin/pace-node /usr/lib/systemd/system/pace-node*"
	f.third.Run("runuser -u pace-node -- find " + paths + " -maxdepth 0 -writable").Prints("/var/lib/pace-node")
	f.third.Run("chown pace-node "+keys, "! pacectl trust")
	f.third.Run("chown root "+keys, "pacectl trust")
}

// pushBrokenBundle pushes a bundle that damages the example's file and then runs lastLine.
// The rollout must stop at the canary, which must roll back.
func (f *fleet) pushBrokenBundle(lastLine string) {
	f.first.WriteScript("apply", "touch /root/tried", "echo '# broken' >"+exampleFile, lastLine)
	f.first.Try(kit.PushSite + " --canary=host3").Fails()
	awaitMachines(f.first, 1, "configuration", "failed")
	f.third.Run("rm /root/tried", "grep -q SystemMaxUse "+exampleFile)
	f.first.Run("test ! -e /root/tried")
	f.second.Run("test ! -e /root/tried")
}

func (f *fleet) pushBrokenFirewall() {
	const stop = "systemctl stop pace-node-bundle.service"
	f.third.Override("pace-node-bundle", "Environment=PACE_CONFIRM_TIMEOUT=3s")
	f.third.Run(stop)
	f.first.WriteScript("undo", "nft delete table inet cut", "touch /root/reconnected")
	f.pushBrokenBundle("nft 'table inet cut { chain in { type filter hook input priority 0; policy drop; }; }'")

	f.third.Override("pace-node-bundle")
	f.third.Run("test -e /root/reconnected", stop)
	f.first.Run("rm /root/site/undo")
}

// promote makes three voters, so that the fleet keeps a leader while one is down.
func (f *fleet) promote() {
	for _, h := range f.hosts[1:] {
		node := h.Node()
		f.first.Run(fmt.Sprintf("pace-node --cluster-admit=%s=10.79.0.%d:6680@%s", node.ID, h.Number, node.Key))
		h.Await("mode", "voter")
	}
}

// checkUpgraded checks that a host runs the next version, and has kept its identity and fleet.
func (f *fleet) checkUpgraded(h *kit.Host, before kit.Node) {
	now := h.Node()
	if now.ID != before.ID || now.Key != before.Key || now.Fleet() != before.Fleet() || now.Version != kit.Next {
		f.t.Errorf("host %d is %+v, was %+v", h.Number, now, before)
	}
}

func (f *fleet) crashAndUnplug() {
	f.second.Crash("SEGV")
	f.second.Until(kit.KnowsLeader)

	f.third.Unplug()
	f.first.Until(kit.KnowsLeader)
	f.third.Plug()
	f.third.Until(kit.KnowsLeader)
}

// cutPowerDuringBundle checks that an interrupted bundle runs again after the boot.
func (f *fleet) cutPowerDuringBundle() {
	before := f.third.Node()
	f.first.WriteScript("apply", "if [ $PACE_NAME = host3 ] && mkdir /root/interrupted; then sleep 3600; fi")
	f.first.Run("rm /root/site/pace-node.deb", "systemd-run --quiet "+kit.PushSite)
	f.third.Until("test -d /root/interrupted")

	f.third.CutPower()
	f.third.PowerOn()
	awaitMachines(f.first, 3, "configuration", "up to date")
	f.third.Until("systemctl -q is-active pace-node", kit.KnowsLeader)
	f.checkUpgraded(f.third, before)
}

func (f *fleet) blackout() {
	for _, h := range f.hosts {
		h.CutPower()
	}
	for _, h := range f.hosts {
		h.PowerOn()
	}
	for _, h := range f.hosts {
		h.Until(kit.KnowsLeader)
	}
}

// purge checks that root's process exits when idle. Its socket must close with the package, or with the last key.
func (f *fleet) purge() {
	f.second.Run("dpkg --purge pace-node")
	f.second.Try("ls -d " + kit.RootSocket + " /etc/pace-node /var/lib/pace-node* 2>/dev/null").Prints()

	f.first.Until("test -S "+kit.RootSocket, "! systemctl -q is-active pace-node-bundle.service")
	f.first.Run("pacectl trust --remove /srv/ops.pub", "test ! -e "+kit.RootSocket)
}
