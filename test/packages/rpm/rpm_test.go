//go:build linux && packages

// Package rpm tests the RPM package under rpm, dnf and systemd.
package rpm

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

func TestRPM(t *testing.T) {
	const yaml = "/etc/pace-node/pace-node.yaml"
	h := kit.Boot(t)
	// Debian's rpm does not see Debian's packages, so it needs --nodeps.
	older, newer := "--nodeps "+h.Package(kit.Old, "rpm"), "--nodeps "+h.Package(kit.New, "rpm")

	h.Run("PACE_FLEET_SEED=10.79.0.77 " + kit.RemoteSettings + " rpm -i " + older)
	h.ServiceIs("enabled", "active")
	h.HasSeeds("10.79.0.77:6674")
	h.Try("rpm -V --nodeps pace-node | grep -v ' c /etc/default/pace-node'").Prints()
	node := h.Node()

	h.Run("echo '# mine' >>"+yaml, "rpm -U "+newer)
	h.ServiceIs("enabled", "active")
	h.Run("tail -n 1 "+yaml, "rpm -q pace-node").Prints("# mine", "pace-node-"+kit.New+"-1.x86_64")
	node.Version = kit.New
	h.AwaitNode(node)
	h.HasRemoteSettings()

	h.Run("systemctl disable --now pace-node", "rpm -U --oldpackage "+older)
	h.ServiceIs("disabled", "inactive")
	h.Run("systemctl mask pace-node", "rpm -U "+newer)
	h.ServiceIs("masked", "inactive")
	h.Run("systemctl unmask pace-node", "systemctl enable --now pace-node")

	// Removal keeps the settings and the identity.
	h.Run("rpm -e pace-node", "ls /etc/default/pace-node.rpmsave "+yaml+".rpmsave")
	h.Try("systemctl is-active pace-node; pidof pace-node").Prints("inactive")
	h.Run("find /etc/systemd /usr/lib/systemd -name pace-node.service").Prints()
	h.Run("rpm -i " + newer)
	h.AwaitNode(node)

	h.Write("/etc/systemd/system-preset/10-site.preset", "disable pace-node.service")
	h.Run("rpm -e pace-node", "rpm -i "+newer)
	h.ServiceIs("disabled", "inactive")
	h.Run("rpm -e pace-node", "rm -r /etc/systemd/system-preset", "systemctl mask pace-node", "rpm -i "+newer)
	h.ServiceIs("masked", "inactive")

	t.Log("the package takes over a bare install")
	h.Run("rpm -e pace-node", "systemctl unmask pace-node", "rm /etc/default/pace-node* "+yaml+"*")
	h.InstallBare(kit.Old)
	h.Run("pace-node --install-service --name=bare", "rpm -i "+newer)
	h.RunsPackagedUnits()
	h.AwaitNode(node)
	h.Await("name", "bare")
	h.Run("rpm -e pace-node")
	h.Try("find /etc/systemd /etc/default /usr/bin -name 'pace*'; pidof pace-node").
		Prints("/etc/default/pace-node.rpmsave")
}
