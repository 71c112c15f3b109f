//go:build linux && packages && nightly

package msi

import (
	"regexp"
	"testing"

	"pace-node/test/packages/kit"
)

const (
	install    = "--install-service"
	downloaded = `C:\usb\pace-node.exe`
	isLearner  = `pace_formation_mode{mode="learner"} 1`
)

// besideALeader returns a leader, and a Windows machine that has only downloaded the program.
func besideALeader(t *testing.T) (*kit.Host, *kit.Wine) {
	leader := kit.Boot(t)
	leader.Found(kit.New)
	w := leader.AddWine()
	w.Copy(kit.Prepared(t, "wine/"+kit.New+".exe"), downloaded)
	return leader, w
}

func TestSecondTryOfThePackageJoinsAfterAReboot(t *testing.T) {
	leader, w := besideALeader(t)
	t.Log(w.Msiexec("/i", kit.New, "PACE_FLEET_SEED=https://10.79.0.1").Exits(kit.ActionFailed).
		Contains("PACE_FLEET_SEED").Output)

	// This try fails later, because another program has the node's port.
	w.Start(downloaded, `--state-dir=C:\other`, "--discovery=")
	w.AwaitHTTP("/healthz", "200 OK")
	t.Log(w.Msiexec("/i", kit.New, "PACE_FLEET_SEED=10.79.0.1").Exits(kit.ActionFailed).
		Contains("Cannot install the service").Output)
	w.Try("sc", "query", "PaceNode").Fails()

	w.Run("taskkill", "/f", "/im", "pace-node.exe")
	w.Install(kit.New, "PACE_FLEET_SEED=10.79.0.1")
	w.Reboot()
	leader.Approve(w.Runs(kit.New))
	w.AwaitHTTP("/metrics", isLearner)
}

func TestSecondTryWithoutAPackageJoinsAfterAReboot(t *testing.T) {
	leader, w := besideALeader(t)
	t.Log(w.Try(downloaded, install, "--fleet-seed=10.79.0.1", "--listen=192.0.2.1:6674").
		Exits(1).Contains("none").Output)

	installed := w.Run(downloaded, install, "--fleet-seed=10.79.0.1", "--listen=none").Output
	w.Write(`C:\next.bat`, regexp.MustCompile(`cmd /c .*`).FindString(installed))
	t.Log(installed, w.Run("cmd", "/c", `C:\next.bat`).Contains("win1").Output)

	w.Reboot()
	leader.Approve(w.Run(kit.Program, "--print-identity"))
	w.AwaitHTTP("/metrics", isLearner)
}

func TestWrongInviteKeepsAServiceWithoutAPackage(t *testing.T) {
	leader, w := besideALeader(t)
	invite := leader.Until("pacectl invite 2>/dev/null").Output
	w.Run(downloaded, install, "--discovery=")
	isRefused := func(properties ...string) {
		t.Helper()
		t.Log(w.Msiexec("/i", kit.New, properties...).Exits(kit.ActionFailed).Contains("another fleet").Output)
		w.IsRegistered()
		w.HasRules(2, kit.Program)
		w.Run(kit.Pacectl, "node")
	}

	isRefused(invite, "PACE_FLEET_ID=00112233445566778899aabbccddeeff@O2onvM62pC1io6jQKm8Nc2UyFXcd4kOmOsBIoYtZ2ik")
	w.Until("pace1-", kit.Pacectl, "invite") // This makes the machine a fleet of its own.
	isRefused(invite)

	// A removal keeps the fleet, but the advice must then work without an installed pacectl.
	w.Run(downloaded, "--uninstall-service")
	w.Msiexec("/i", kit.New, invite).Exits(kit.ActionFailed).Contains("another fleet")
	w.Install(kit.New)
	w.Run(kit.Pacectl, "leave", "--yes")
	w.Install(kit.New, invite)
	w.Reboot()
	w.AwaitHTTP("/metrics", isLearner)
}

// Wine's rollback deletes the program, where Windows restores it. The acceptance test checks that part.
func TestRollbackKeepsAServiceWithoutAPackage(t *testing.T) {
	w := kit.BootWine(t)
	w.Copy(kit.Prepared(t, "wine/"+kit.New+".exe"), downloaded)
	w.Run(downloaded, install)
	identity := w.Run(downloaded, "--print-identity").Output

	w.Run("reg", "add", kit.SettingsKey, "/v", "PACE_LISTEN", "/d", "nonsense", "/f")
	w.Msiexec("/i", kit.New).Exits(kit.ActionFailed).Contains("PACE_LISTEN")
	w.IsRegistered()
	w.HasRules(4, kit.Program)

	w.Run("reg", "delete", kit.SettingsKey, "/v", "PACE_LISTEN", "/f")
	w.Install(kit.New)
	w.Runs(kit.New).Prints(identity)
	w.Uninstall(kit.New)
}
