//go:build linux && packages && nightly

// Package retry tests installs on Linux after a first try has failed, or where some of the files exist already.
package retry

import (
	"regexp"
	"strings"
	"testing"

	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

const (
	settings = "/etc/default/pace-node"
	options  = "/etc/pace-node/pace-node.yaml"

	laterAptRun = "apt-get -qy install"
)

// installCommands has the command for each format. Debian's rpm does not see Debian's packages, so it needs --nodeps.
var installCommands = map[string]string{"deb": "apt-get -qy install ", "rpm": "rpm -i --nodeps "}

// bootBesideFleet returns a fleet's leader, and a host without pace-node.
func bootBesideFleet(t *testing.T) (leader, h *kit.Host) {
	hosts := kit.BootLAN(t, 2)
	hosts[0].FoundFleet(kit.New)
	return hosts[0], hosts[1]
}

// failsAptRuns checks that apt keeps failing while the deb's install is not finished.
func failsAptRuns(h *kit.Host, format string) {
	h.Try(laterAptRun).Exits(map[string]int{"deb": 100, "rpm": 0}[format])
}

// advisedCommand returns the command that a failed install has advised, with its placeholders filled in.
func advisedCommand(t *testing.T, failed kit.Result, variables, file string) string {
	t.Helper()
	command := regexp.MustCompile(`sudo SETTINGS.*`).FindString(failed.Output)
	if command == "" {
		t.Fatalf("the install advises no command:\n%s", failed.Output)
	}
	return strings.NewReplacer("SETTINGS", variables, "FILE.deb", file, "FILE.rpm", "--nodeps "+file).Replace(command)
}

// joinsAfterReboot checks that the service starts by itself, and asks the leader.
func joinsAfterReboot(leader, h *kit.Host) {
	h.Reboot()
	h.ServiceIs("enabled", "active")
	leader.Approve(h.Run("pace-node --print-identity"))
	h.Await("mode", "learner")
}

func TestPackageAfterAMistypedSeed(t *testing.T) {
	for format, install := range installCommands {
		t.Run(format, func(t *testing.T) {
			leader, h := bootBesideFleet(t)
			file := h.Package(kit.New, format)
			failed := h.Try("PACE_FLEET_SEED=https://10.79.0.1 " + install + file)
			h.ServiceIs("disabled", "inactive")

			h.Run(advisedCommand(t, failed, "PACE_FLEET_SEED=10.79.0.1", file))
			h.HasSeeds("10.79.0.1:6674")
			joinsAfterReboot(leader, h)
		})
	}
}

// Without its invite, the machine would ask any fleet that it hears.
func TestPackageAfterADamagedInvite(t *testing.T) {
	for format, install := range installCommands {
		t.Run(format, func(t *testing.T) {
			leader, h := bootBesideFleet(t)
			file, invite := h.Package(kit.New, format), leader.Invite()
			failed := h.Try(invite[:len(invite)/2] + " " + install + file)
			h.Reboot()
			h.ServiceIs("disabled", "inactive")

			// An unattended upgrade runs the package's script without any variable.
			failsAptRuns(h, format)
			failed = h.Try(advisedCommand(t, failed, "", file))
			h.ServiceIs("disabled", "inactive")

			h.Unplug()
			h.Run(advisedCommand(t, failed, invite, file))
			h.Reboot()
			h.Plug()
			h.Await("mode", "learner")
			h.Run("systemctl is-active pace-node-bundle.socket")
		})
	}
}

func TestPackageAfterAFailedStart(t *testing.T) {
	for format, install := range installCommands {
		t.Run(format, func(t *testing.T) {
			h := kit.Boot(t)
			file := h.Package(kit.New, format)
			h.Write(options, "nmae: birch")
			failed := h.Try(install + file)
			failsAptRuns(h, format)

			h.Write(options, "name: birch")
			h.Run(advisedCommand(t, failed, "", file))
			h.ServiceIs("enabled", "active")
		})
	}
}

func TestAdviceKeepsThePinOfAFailedInstall(t *testing.T) {
	for format, install := range installCommands {
		t.Run(format, func(t *testing.T) {
			leader, h := bootBesideFleet(t)
			file, pin := h.Package(kit.New, format), leader.Node().FleetID
			h.Try("PACE_FLEET_ID=" + pin + " PACE_FLEET_SEED=https://10.79.0.1 " + install + file)

			corrected := "PACE_FLEET_ID=" + pin + " PACE_FLEET_SEED=10.79.0.1"
			advice := advisedCommand(t, h.Try("pacectl status"), corrected, file)
			for _, command := range []string{
				"pacectl doctor", "runuser -u nobody -- pacectl status", "pace-node --install-service",
			} {
				result := h.Try(command).Fails().Omits("systemctl")
				t.Log(result.Output)
				if other := advisedCommand(t, result, corrected, file); other != advice {
					t.Errorf("%s advises %s, but status advises %s", command, other, advice)
				}
			}
			h.Run("pace-node --uninstall-service")
			failsAptRuns(h, format)
			h.ServiceIs("disabled", "inactive")

			h.Run(advice)
			h.Await("fleet_pin", pin)
			joinsAfterReboot(leader, h)
		})
	}
}

// "pacectl add" stores its invite in the same way.
func TestStoredInviteFinishesAFailedInstall(t *testing.T) {
	leader, h := bootBesideFleet(t)
	h.Try("PACE_JOIN=pace1-cut PACE_FLEET_SEED=https://alder dpkg -i " + h.Package(kit.New, "deb")).Fails()

	h.Run(leader.Invite()+" pacectl join --no-wait", "pace-node --install-service", laterAptRun)
	h.Await("mode", "learner")
	h.ServiceIs("enabled", "active")
}

func TestPackageAfterAStoredTypo(t *testing.T) {
	for format, install := range installCommands {
		t.Run(format, func(t *testing.T) {
			h := kit.Boot(t)
			file := h.Package(kit.New, format)
			h.Try("PACE_LISTEN=10.9.9.9:6674 " + install + file)
			failsAptRuns(h, format)

			h.Run(advisedCommand(t, h.Try("pacectl status"), "PACE_LISTEN=10.79.0.1:6674", file))
			h.Await("listen", "10.79.0.1:6674")
		})
	}
}

func TestMemberIsNotToldToFinishItsInstall(t *testing.T) {
	leader, h := bootBesideFleet(t)
	h.Try(leader.Invite() + " PACE_LISTEN=10.9.9.9:6674 dpkg -i " + h.Package(kit.New, "deb")).Fails()
	h.Run("sed -i /^PACE_LISTEN=/d "+settings, "systemctl restart pace-node")
	h.Await("mode", "learner")

	h.Try("pacectl doctor").Omits("dpkg")
	h.Try("systemctl stop pace-node", "pacectl status").Contains("sudo systemctl start pace-node")
}

func TestInstallServiceAfterFailures(t *testing.T) {
	const install = "pace-node --install-service --fleet-seed="
	leader, h := bootBesideFleet(t)
	h.Run("install "+h.Program(kit.New)+" /usr/bin/", "ln -s pace-node /usr/bin/pacectl")
	h.Try(install + "https://10.79.0.1").Exits(78)

	h.Run("systemd-run --unit=other python3 -m http.server 6674")
	h.Until("ss -Hltn | grep :6674")
	h.Try(install+"10.79.0.1").Exits(1).Contains("6674", "run this command again")
	h.Run("systemctl stop other", install+"10.79.0.1")
	joinsAfterReboot(leader, h)

	const enable = "sudo systemctl enable --now pace-node"
	h.Try("systemctl disable pace-node", "pacectl doctor").Contains(enable)
	h.Try("systemctl stop pace-node", "pacectl status").Contains(enable)
	h.Try(enable, "pacectl doctor").Omits(enable)
	h.ServiceIs("enabled", "active")
}

// cloud-init and Ansible write their own files, before or after the install.
func TestOwnFiles(t *testing.T) {
	const profile = "/etc/ufw/applications.d/pace-node"
	for format, install := range installCommands {
		t.Run(format, func(t *testing.T) {
			h := kit.Boot(t)
			repliesOn := func(port string) {
				t.Helper()
				h.Run("pace-node --print-surfaces").Contains("udp/" + port)
				h.Run("cat /etc/pace-node/firewall-rules").Contains(port + "/udp")
				h.Run("ss -Hlun").Contains(":" + port)
			}
			h.Write(options, "fleet_seed: [10.79.0.44]")
			h.Write(settings, "PACE_FIREWALL_ALLOW=10.0.0.0/8")
			h.Write(profile, "# mine")

			h.Run(install + h.Package(kit.New, format))
			h.Run("cat "+settings+" "+profile).Prints("PACE_FIREWALL_ALLOW=10.0.0.0/8", "# mine")
			h.HasSeeds("10.79.0.44:6674")
			repliesOn("6682")

			h.Write(options, "discovery_reply_port: 7000")
			h.Run("systemctl restart pace-node", "pace-node --install-service")
			repliesOn("7000")
		})
	}
}
