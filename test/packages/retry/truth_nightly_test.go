//go:build linux && packages && nightly

package retry

import (
	"testing"

	"pace-node/test/packages/kit"
)

// An install exits with 0 only if it has done its work. The rpm can only print its error.

const (
	invocation = "systemctl show -p InvocationID --value pace-node"
	finishDeb  = "sudo dpkg --configure pace-node"
)

// failsToInstall runs a package's install that must report an error.
func failsToInstall(h *kit.Host, format, command string) kit.Result {
	if format == "rpm" {
		return h.Run(command).Contains("remedy:")
	}
	return h.Try(command).Fails()
}

func TestUpgradeStopsNoNodeForOneThatCannotStart(t *testing.T) {
	for format, install := range reinstallCommands {
		t.Run(format, func(t *testing.T) {
			h := kit.Boot(t)
			install += h.Package(kit.New, format)
			h.Run(install, "systemd-run systemd-socket-activate --listen=8443 true")
			h.Until("ss -Hltn | grep :8443")
			h.Write("/root/options.yaml", "name: birch")
			before := h.Run(invocation).Output

			var failed kit.Result
			for _, edit := range []string{
				"echo PACE_LISTEN=1 >" + settings,
				"echo PACE_CONFIG=/root/options.yaml >" + settings,
				"echo PACE_LISTEN_PUBLIC=:8443 >" + settings,
				"echo PACE_JOIN=pace1-cut >" + settings,
				"install -m 600 /dev/null " + settings,
			} {
				h.Run(edit)
				failed = failsToInstall(h, format, install)
				h.Try("pace-node --install-service").Fails()
				h.Run(invocation).Prints(before)
			}

			advice := finishDeb
			if format == "rpm" {
				advice = advisedCommand(t, failed, "", h.Package(kit.New, format))
			}
			h.Run("chmod 644 "+settings, advice, invocation).Omits(before)

			// A drop-in may make a setting work.
			h.Write(settings, "PACE_LISTEN_PUBLIC=:8443", "PACE_CONFIG=/etc/mounted.yaml")
			h.Override("pace-node", "Environment=PACE_LISTEN_PUBLIC=:8444",
				"BindReadOnlyPaths=/root/options.yaml:/etc/mounted.yaml")
			before = h.Run("systemctl restart pace-node", invocation).Output
			h.Run(install).Omits("remedy:")
			h.Run(invocation).Omits(before)

			// A service that has failed should run after an upgrade.
			h.Try("echo PACE_LISTEN=1 >"+settings, "systemctl restart pace-node").Fails()
			for range 2 {
				if result := h.Try(install).Contains("systemctl status"); format == "deb" {
					result.Fails()
				}
			}
			h.Run("echo >"+settings, install)
			h.ServiceIs("enabled", "active")

			// Nobody can restart a masked service.
			h.Run("systemctl mask pace-node", install)
			h.ServiceIs("masked", "active")
		})
	}
}

func TestInstallFailsWithoutItsFirewallRules(t *testing.T) {
	const record = "/etc/pace-node/firewall-rules"
	h := kit.Boot(t)
	install := "dpkg -i " + h.Package(kit.New, "deb")
	h.Run("chmod +x /usr/sbin/ufw", "chmod -x /usr/bin/firewall-offline-cmd")
	h.Run("sed -i s/^IPV6=.*/IPV6=no/ /etc/default/ufw", "ufw --force enable")

	h.Try("PACE_FIREWALL_ALLOW=fd00::/8 " + install).Fails()
	h.ServiceIs("enabled", "active")
	failsAptRuns(h, "deb")
	h.Try("pace-node --install-service").Exits(1)
	h.Run("PACE_FIREWALL_ALLOW=10.0.0.0/8 "+install, "ufw status").Contains("10.0.0.0/8")

	h.Run("rm "+record, "mkdir "+record)
	h.Try("pace-node --install-service --listen=:7000").Exits(1).Contains(record)
	h.Try(install).Fails().Contains(finishDeb)
	h.Run("rmdir "+record, finishDeb, "ufw status").Contains("7000/tcp")

	// A firewall that is off takes rules too. A failed install can be removed.
	h.Run("ufw disable", "pace-node --install-service --listen=:7001", install)
	h.Try("pace-node --install-service --firewall-allow=fd00::/8").Exits(1)
	h.Try(install).Fails()
	h.Run("dpkg -P pace-node", laterAptRun)
	h.Run("find /etc -name '*pace-node*' -type f").Prints()
}

func TestStoppedFirewalldFailsNoInstall(t *testing.T) {
	h := kit.Boot(t)
	h.Run("chmod +x /usr/bin/firewall-cmd")
	h.Install(kit.New, "PACE_FIREWALL_ALLOW=10.0.0.0/8")
	h.Run("pace-node --install-service --listen=:7000", "grep 7000 /etc/firewalld/zones/public.xml")

	// Nor does a firewall that was removed since.
	h.Run("rm /usr/bin/firewall-cmd /usr/bin/firewall-offline-cmd")
	h.Install(kit.New)
}

func TestRefusedInviteFailsTheInstall(t *testing.T) {
	leader, h := bootBesideFleet(t)
	file := h.Package(kit.New, "deb")
	usedUp := leader.Run("pacectl invite --uses=1 2>/dev/null").Output
	h.Run(usedUp + " dpkg -i " + file)
	h.Await("mode", "learner")
	h.Run(usedUp+" dpkg -i "+file, usedUp+" pace-node --install-service") // A member needs no invite.

	// A silent voter is no refusal.
	h.Run("dpkg -P pace-node")
	leader.Run("systemctl stop pace-node")
	h.Run(usedUp+" dpkg -i "+file, "dpkg -P pace-node")
	leader.Run("systemctl start pace-node")
	leader.Until(kit.KnowsLeader)

	failed := h.Try(usedUp + " apt-get -qy install " + file).Exits(100)
	h.Try("apt-get -qy install " + file).Exits(100)
	h.Try(usedUp + " pace-node --install-service").Exits(1)
	h.Run("pacectl leave --yes", advisedCommand(t, failed, "", file), "dpkg -P pace-node")

	failed = failsToInstall(h, "rpm", usedUp+" "+installCommands["rpm"]+h.Package(kit.New, "rpm"))
	h.Run(advisedCommand(t, failed, leader.Invite(), h.Package(kit.New, "rpm"))).Omits("remedy:")
	h.Await("mode", "learner")
}

func TestUnattendedUpgradesGoOnBesideAFailedInstall(t *testing.T) {
	h := kit.Boot(t)
	h.Download("unattended-upgrades")
	h.Run("apt-get -qy install unattended-upgrades")
	h.Write("/root/build", `cd /root; mkdir -p repo
for name in first second third; do
	for version in 1 2; do
		mkdir -p $name/DEBIAN
		printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: a\nDescription: b\n' $name $version \
			>$name/DEBIAN/control
		dpkg-deb -b $name repo/$name$version.deb
	done
	dpkg -i repo/${name}1.deb
	deb=repo/${name}2.deb
	{
		dpkg-deb -f $deb
		printf 'Filename: %s\nSize: %s\nSHA256: %s\n\n' ${deb#*/} $(stat -c %s $deb) $(sha256sum <$deb | cut -c-64)
	} >>repo/Packages
done
mv repo /srv/
rm -f /etc/apt/sources.list.d/*
echo 'deb [trusted=yes] copy:/srv/repo ./' >/etc/apt/sources.list
echo 'Unattended-Upgrade::Origins-Pattern { "site="; };' >/etc/apt/apt.conf.d/51test
apt-get -q update`)
	h.Run("sh -e /root/build")

	h.Write(options, "nmae: birch")
	h.Try("dpkg -i " + h.Package(kit.New, "deb")).Fails()
	h.Try("unattended-upgrade")
	h.Run("dpkg-query -W -f '${Version} ${db:Status-Status}\n' first second third").
		Prints("2 installed", "2 installed", "2 installed")
	failsAptRuns(h, "deb")
}
