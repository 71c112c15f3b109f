//go:build linux && packages && nightly

package retry

import (
	"os"
	"strings"
	"testing"

	"pace-node/test/packages/kit"
)

// These tests start the service after a failed install. A new machine must not start without its pin, but a member
// must always start.

const mistypedSeed = " PACE_FLEET_SEED=https://10.79.0.1 "

// reinstallCommands install a package whichever version is there.
var reinstallCommands = map[string]string{"deb": "dpkg -i ", "rpm": "rpm -U --replacepkgs --nodeps "}

// failToInstall runs an install that has a pin and a mistyped seed. It checks the output, because rpm exits with 0.
func failToInstall(h *kit.Host, pin, format string) {
	file := h.Package(kit.New, format)
	h.Try("PACE_FLEET_ID=" + pin + mistypedSeed + reinstallCommands[format] + file).Contains("sudo SETTINGS")
}

func TestServiceDoesNotStartWithoutThePinOfAFailedInstall(t *testing.T) {
	for format, install := range reinstallCommands {
		t.Run(format, func(t *testing.T) {
			leader, h := bootBesideFleet(t)
			file, pin := h.Package(kit.New, format), leader.Node().FleetID

			// Ansible repeats both steps in each run. In its second run, the service is already enabled.
			for range 2 {
				failToInstall(h, pin, format)
				h.Try("systemctl enable --now pace-node").Fails()
			}
			h.Try(install + file) // An unattended upgrade has no variables.
			h.Reboot()
			h.ServiceIs("enabled", "failed")
			h.Try("pacectl doctor").Fails()
			h.Try("runuser -u nobody -- pacectl status").Contains("sudo SETTINGS")

			// The service would not see a pin that is only in this shell.
			h.Try("PACE_FLEET_ID=" + pin + " pace-node --install-service").Fails()
			h.ServiceIs("enabled", "failed")

			h.Run(advisedCommand(t, h.Try("pacectl status"), "PACE_FLEET_ID="+pin+" PACE_FLEET_SEED=10.79.0.1", file))
			h.Await("fleet_pin", pin)
			joinsAfterReboot(leader, h)
		})
	}
}

func TestEnablingByHandDoesNotLoseThePinLater(t *testing.T) {
	leader, h := bootBesideFleet(t)
	pin := leader.Node().FleetID
	failToInstall(h, pin, "deb")
	h.Try("systemctl enable --now pace-node").Fails()

	h.Run("dpkg -P pace-node") // The link that has enabled the service stays.
	failToInstall(h, pin, "deb")
	h.Try("systemctl enable --now pace-node").Fails()

	h.Run("pace-node --uninstall-service")
	failsAptRuns(h, "deb")
	h.Try("systemctl enable --now pace-node").Fails()

	h.Run("echo PACE_FLEET_ID="+pin+" >>"+settings, "systemctl start pace-node")
	h.Await("fleet_pin", pin)
}

func TestUpgradeDoesNotUndoTheUninstallOfAMemberThatWasStartedByHand(t *testing.T) {
	leader, h := bootBesideFleet(t)
	failToInstall(h, leader.Node().FleetID, "rpm")
	h.Run(leader.Invite()+" pacectl join --no-wait", "systemctl enable --now pace-node")
	h.Await("mode", "learner")

	h.Run("pace-node --uninstall-service", reinstallCommands["rpm"]+h.Package(kit.New, "rpm"))
	h.ServiceIs("disabled", "inactive")
}

func TestFailedInstallCanBeFinishedWithoutItsPin(t *testing.T) {
	h := kit.Boot(t)
	failToInstall(h, "mistyped", "deb")
	h.Run("pace-node --install-service --fleet-id=none")
	h.ServiceIs("enabled", "active")
}

func TestMemberStartsAfterAFailedUpgradeAndAFailedReinstall(t *testing.T) {
	removeCommands := map[string]string{"deb": "dpkg -r pace-node", "rpm": "rpm -e pace-node"}
	for format, install := range reinstallCommands {
		t.Run(format, func(t *testing.T) {
			leader, h := bootBesideFleet(t)
			pin := leader.Node().FleetID
			h.Run(leader.Invite() + " " + install + h.Package(kit.Old, format))
			h.Await("mode", "learner")

			for range 2 { // an upgrade, and then the same version again
				failToInstall(h, pin, format)
				h.Run("systemctl restart pace-node")
			}
			h.Reboot()
			h.Await("mode", "learner")

			// After a removal, the next install counts as a first install.
			h.Run(removeCommands[format])
			failToInstall(h, pin, format)
			h.Run("systemctl unmask pace-node", "systemctl enable --now pace-node")
			h.Await("mode", "learner")

			// A reset makes it a new machine, which needs the pin.
			h.Run("systemctl stop pace-node", "pace-node --reset-identity --yes")
			h.Try("systemctl start pace-node").Fails()
		})
	}
}

func TestFailedInstallDoesNotBlockAServiceWithAnotherName(t *testing.T) {
	leader, h := bootBesideFleet(t)
	h.Run("install "+h.Program(kit.New)+" /usr/bin/", "ln -s pace-node /usr/bin/pacectl")
	h.Run(leader.Invite() + " pace-node --install-service --service-name=other --state-dir=/srv/other")
	h.Await("mode", "learner")

	failToInstall(h, leader.Node().FleetID, "deb")
	const start = "sudo systemctl start other"
	h.Try("systemctl stop other", "pacectl status").Contains(start)
	h.Run(start)
	h.Await("mode", "learner")
}

func TestAdviceStartsAMemberWhoseStateArrivesAfterAFailedInstall(t *testing.T) {
	h := kit.Boot(t)
	h.FoundFleet(kit.New)
	h.Invite() // A lone machine counts as a member only after its first change.
	pin := h.Node().FleetID
	h.Run("systemctl stop pace-node", "mv /var/lib/pace-node /root/state", "dpkg -P pace-node")

	failToInstall(h, pin, "deb")
	h.Run("mv -T /root/state /var/lib/pace-node")
	const start = "sudo systemctl enable --now pace-node"
	h.Try("pacectl status").Contains(start)
	h.Run(start)
	h.Await("fleet_id", pin)
}

func TestCloudInitExampleFailsIfNoNodeRuns(t *testing.T) {
	leader, h := bootBesideFleet(t)
	example, err := os.ReadFile(kit.Root + "docs/examples/cloud-init.yaml")
	kit.Must(t, err)
	_, script, _ := strings.Cut(string(example), "- |\n")
	h.Write("/root/runcmd", strings.ReplaceAll(script, "INVITE", strings.TrimPrefix(leader.Invite(), "PACE_JOIN=")))

	failToInstall(h, leader.Node().FleetID, "deb")
	h.Try("sh /root/runcmd").Fails()

	h.Run("pace-node --install-service")
	h.Await("mode", "learner")
	h.Run("sh /root/runcmd")
}
