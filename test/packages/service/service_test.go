//go:build linux && packages

// Package service tests --install-service and --uninstall-service on Linux.
package service

import (
	"testing"

	"pace-node/test/bundletest"
	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

const (
	program   = "/usr/local/bin/pace-node"
	install   = program + " --install-service"
	uninstall = program + " --uninstall-service"
	settings  = "/etc/default/pace-node"
	unit      = "/etc/systemd/system/pace-node.service"
	listUnits = "systemctl list-unit-files --no-legend 'pace-node*'"
)

// boot starts a host that has the program but no package.
func boot(t *testing.T) *kit.Host {
	h := kit.Boot(t)
	h.Copy(kit.Prepared(t, "unpacked/usr/bin/pace-node"), program)
	h.Run("chmod 755 "+program, "ln -s pace-node /usr/local/bin/pacectl")
	return h
}

func TestInstall(t *testing.T) {
	h := boot(t)
	h.Run(install+" --fleet-seed=10.79.0.77 --fleet-seed=[fd00::1]:6674 --provision-deny='*.evil'").Changes(
		"created the account pace-node", "stored PACE_FLEET_SEED, PACE_PROVISION_DENY in "+settings,
		"set "+unit+" to run "+program, "enabled pace-node", "started pace-node")
	h.ServiceIs("enabled", "active")
	h.IsConfined()
	h.Run("systemd-analyze verify --man=no " + unit).Prints()
	before := h.Node()
	h.Run("pace-node --print-identity").Field("node-id").Prints(before.ID)
	h.Run("pace-node --print-surfaces").Field("seed").Prints("10.79.0.77:6674", "[fd00::1]:6674")

	// Apart from ephemeral ports, the node listens exactly on the ports that it prints.
	ports := []string{"tcp/6674", "tcp/6680", "tcp/6690", "udp/6681"}
	h.Run("pace-node --print-surfaces | grep -oE '(tcp|udp)/[0-9]+' | sort").Prints(ports...)
	h.Run(`ss -Hnltu | awk '{n = split($5, a, ":"); print $1 "/" a[n]}' | grep -vE 'udp/.{5}' | sort -u`).
		Prints(ports...)

	// Installing again does not restart the node.
	const invocation = "systemctl show -p InvocationID --value pace-node"
	first := h.Run(invocation).Output
	h.Run(install).Changes("nothing")
	h.Run(install + " --provision-deny='*.evil'").Changes("nothing")
	h.Run(install + " --json").Contains(`"changed":[]`)
	h.Run(invocation).Prints(first)

	// New settings and a new program do.
	h.Run(install+" --name=x --log-level=debug").
		Changes("stored PACE_NAME, PACE_LOG_LEVEL in "+settings, "restarted pace-node")
	h.AwaitNode(before)
	h.Run("cp "+program+" /root/new", "mv /root/new "+program, install).Changes("restarted pace-node")

	// Time and level are journal fields, so the messages omit them.
	h.Until("journalctl -u pace-node PRIORITY=6 PACE_EVENT=started -o json | grep -q PACE_NODE_ID")
	h.Try("journalctl -q -u pace-node -o cat | grep -e ' level=' -e '^time='").Prints()

	h.Crash("KILL")
	h.Try("systemctl stop pace-node", "pacectl node").Exits(5).Contains("sudo systemctl start pace-node")

	// An account that cannot enter the state directory gets the same answer, and not a denied permission.
	h.Try("runuser -u nobody -- pacectl node").Exits(5).Contains("sudo systemctl start pace-node")
}

func TestErrors(t *testing.T) {
	h := boot(t)
	h.Try("cp "+program+" /root", "/root/pace-node --install-service").Exits(1).Contains("sandbox", "install -m 755")
	h.Try("useradd op", "su op -c '"+install+" --name=x'").Exits(1).Contains("sudo " + install + " --name=x")
	h.Run("! "+listUnits, "test ! -e "+settings, "test ! -e /var/lib/pace-node", "! id pace-node")

	h.Run(install)
	before := h.Node()

	// If systemd restarted the failed service first, the second install would report "restarted".
	h.Override("pace-node", "RestartSec=1h")
	h.Try(install+" --listen=10.9.9.9:6674").Exits(1).Contains("did not start", "10.9.9.9:6674")
	h.Run(install+" --listen=:6674").Changes("stored PACE_LISTEN in "+settings, "started pace-node")
	h.Try("echo PACE_LISTEN=nonsense >>"+settings, install).Exits(78).Contains(settings + " line")

	// Removal works despite invalid settings. It keeps the settings and the identity.
	h.Run(uninstall).Changes("stopped pace-node", "disabled pace-node", "removed "+unit)
	h.Try(listUnits + "; pidof pace-node").Prints()
	h.Run(uninstall).Changes("nothing")
	h.Run("sed -i /nonsense/d "+settings, install)
	h.AwaitNode(before)
}

func TestCustomNameAndStateDirectory(t *testing.T) {
	const unit = "/etc/systemd/system/corp-pace.service"
	h := boot(t)
	h.Run(install, uninstall)
	h.Run(install+" --service-name=corp-pace --state-dir=/srv/pace").Changes(
		"stored PACE_STATE_DIR, PACE_SERVICE_NAME in "+settings, "created /srv/pace",
		"set "+unit+" to run "+program, "enabled corp-pace", "started corp-pace")
	h.Run("stat -c '%a %U' /srv/pace /srv/pace/node-key").Prints("700 pace-node", "600 pace-node")
	h.Try(install + " --service-name=pace-node").Exits(1).Contains("registered as corp-pace")
	h.Try(install + " --service-name=dbus").Exits(1)

	key := bundletest.NewKey(t).File
	h.Trust(key)
	h.Copy(key, "/root/ops")
	h.WriteScript("apply", "touch /root/applied")
	h.Run(kit.PushSite, "test -e /root/applied")

	h.Run(uninstall).
		Changes("stopped corp-pace", "stopped pace-node-bundle.socket", "disabled corp-pace", "removed "+unit)
}

func TestPackageTakesOverABareInstall(t *testing.T) {
	const (
		install   = "pace-node --install-service"
		uninstall = "pace-node --uninstall-service"
		// This prints the units in effect, without their comments and the quotes around the program's path.
		units = `systemctl cat pace-node pace-node-bundle.service pace-node-bundle.socket | grep -v '^#' | tr -d '"'`
	)
	h := kit.Boot(t)
	h.InstallBare(kit.Old)
	h.Run(install + " --name=early --listen-public=:443")
	h.Trust(bundletest.NewKey(t).File)
	node, bareUnits := h.Node(), h.Run(units).Output

	// Without input, a question makes apt fail.
	h.Run("apt-get install -qy " + h.Package(kit.New, "deb"))
	h.RunsPackagedUnits()
	h.Run(units).Prints(bareUnits)
	node.Version = kit.New
	h.AwaitNode(node)
	h.Await("name", "early")
	h.Run("ss -Hltn | grep :443", "systemctl is-active pace-node-bundle.socket", "dpkg --verify pace-node")
	h.Run(install).Changes("nothing")
	h.Run("echo 'fleet_seed: [10.79.0.77]' >>/etc/pace-node/pace-node.yaml", "systemctl restart pace-node")
	h.HasSeeds("10.79.0.77:6674")

	h.Run("systemctl disable --now pace-node", install+" --name=late").
		Changes("stored PACE_NAME in "+settings, "enabled pace-node", "started pace-node")
	h.RunsPackagedUnits()
	h.Try(install + " --service-name=other").Exits(1).Contains("package")
	h.Try(install + " --state-dir=/srv/x").Exits(1).Contains("package")

	lowPorts := unit + ".d/low-ports.conf"
	h.Run(uninstall).
		Changes("stopped pace-node", "removed "+lowPorts, "stopped pace-node-bundle.socket", "disabled pace-node")
	h.ServiceIs("disabled", "inactive")
	h.Run("dpkg -s pace-node", "test -s /var/lib/pace-node/node-key").Contains("Status: install ok installed")
	h.Try("systemctl mask pace-node", install).Exits(1).Contains("systemctl unmask pace-node.service")

	h.Run("systemctl unmask pace-node", install, "test -e "+lowPorts, "apt-get purge -qy pace-node")
	h.Try("find /etc /usr /run /var/lib -name '*pace-node*' -o -name pacectl; pidof pace-node").Prints()
}

// withoutSystemd runs a script in namespaces that hide the running systemd.
func withoutSystemd(h *kit.Host, lines ...string) kit.Result {
	h.Write("/root/script", append([]string{"ip link set lo up", "mount -t tmpfs none /run"}, lines...)...)
	return h.Run("unshare -m -n -p --fork --mount-proc sh -eu /root/script")
}

func TestImageStartsAtFirstBoot(t *testing.T) {
	h := boot(t)
	withoutSystemd(h, install+" --name=image").Contains("enabled pace-node", "next boot")
	h.Run("test ! -e /var/lib/pace-node/node-key")
	h.ServiceIs("enabled", "inactive")
	h.Reboot()
	h.Await("name", "image")
}

func TestSystemV(t *testing.T) {
	const script = "/etc/init.d/pace-node"
	withoutSystemd(boot(t),
		"mkdir -p /etc/rc2.d /etc/rc0.d",
		"mount --bind /dev/null /usr/bin/systemctl",
		install,
		"until pacectl node 2>&1 | grep solitary; do sleep 0.1; done",
		"service pace-node status",
		"ls -l /etc/rc2.d/S50pace-node",
		install,
		install+" --name=y",
		uninstall,
		"test ! -e "+script,
		"test ! -L /etc/rc2.d/S50pace-node",
		"! pgrep -f "+program,
	).Contains("set "+script+" to run "+program, "changed started pace-node", "Running", "S50pace-node -> "+script,
		"changed nothing", "restarted pace-node", "stopped pace-node", "removed "+script)
}
