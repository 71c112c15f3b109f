//go:build linux && packages && nightly

package winservice

import (
	"errors"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"pace-node/test/packages/kit"
)

func TestCustomNameAndErrors(t *testing.T) {
	w := boot(t)
	w.Run(kit.Program, install, "--service-name=Corp.Pace", "--listen=127.0.0.1:6674", "--admin-listen=")
	w.AwaitService("Corp.Pace", "RUNNING")
	w.Run(kit.Program, install).Changes("nothing")
	w.Try(kit.Program, install, "--service-name=PaceNode").Exits(1).Contains("registered as Corp.Pace", "remedy: ")
	w.Try(kit.Program, install, "--service-name=Eventlog").Exits(1).Contains("Eventlog already exists")
	w.Try(kit.Program, install, "--firewall-allow=0.0.0.0/0").Exits(78).Contains("--firewall-allow")
	w.Run(kit.Program, uninstall, "--service-name=PaceNode").Changes("nothing") // as the msi does after a failure
	w.Run(kit.Program, uninstall).Field("service").Prints("Corp.Pace")

	// If the port is in use, the error points to the event log.
	w.Start(kit.Program, `--state-dir=C:\other`, "--listen=:6674", "--admin-listen=127.0.0.1:6690", "--discovery=")
	w.AwaitHTTP("/healthz", "200 OK")
	w.Try(kit.Program, install, "--service-name=PaceNode", "--listen=:6674").
		Exits(1).Contains("did not start", "source PaceNode")
	w.AwaitService("PaceNode", "STOPPED").Contains("SERVICE_EXIT_CODE  : 1 ")
}

func TestPurge(t *testing.T) {
	const (
		state = `C:\ProgramData\pace-node`
		purge = "--purge"
	)
	isPurged := func(w *kit.Wine) {
		t.Helper()
		w.Try("sc", "query", "PaceNode").Fails()
		w.Try("reg", "query", `HKLM\Software\Pace`).Fails()
		w.HasRules(0, "")
		if _, err := w.ReadFile(state); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s is still there: %v", state, err)
		}
	}

	w := boot(t)
	w.Run(kit.Program, install, "--name=first")
	w.AwaitHealthy()
	first := w.Run(kit.Program, "--print-identity").Field("node-id").Output
	w.Try(kit.Program, uninstall, purge).Exits(2).Contains(state, "--yes")
	w.AwaitHealthy()
	t.Log(w.Run(kit.Program, uninstall, purge, "--yes").Contains("delete " + kit.Program).Output)
	isPurged(w)
	w.Run(kit.Program, uninstall, purge, "--yes").Changes("nothing")

	// Beside the msi, it names the command that removes the rest.
	w.Run("cmd", "/c", "del", kit.Program, kit.Pacectl)
	w.Install(kit.New)
	w.Runs(kit.New).Omits(first)
	output := w.Run(kit.Program, uninstall, purge, "--yes").Output
	isPurged(w)
	code := regexp.MustCompile(`msiexec /x "(\{.*\})"`).FindStringSubmatch(output)
	if code == nil {
		t.Fatalf("no command removes the msi:\n%s", output)
	}
	w.Run("msiexec", "/qn", "/x", code[1])
	w.IsNotInstalled()
	isPurged(w)
}

func TestUpgradeExampleWithoutAnMSI(t *testing.T) {
	w := kit.BootWine(t)
	w.Copy(kit.Root+"docs/examples/upgrade/apply.cmd", `C:\upgrade\apply.cmd`)
	w.Run("cmd", "/c", `C:\upgrade\apply.cmd`)

	// An msi for other machines only is still a mistake.
	w.Copy(os.DevNull, `C:\upgrade\pace-node-1.2.3-other.msi`)
	w.Try("cmd", "/c", `C:\upgrade\apply.cmd`).Exits(1)
}

func TestAnotherCopyReplacesOnlyAnOlderProgram(t *testing.T) {
	const older, newer = `C:\usb\older.exe`, `C:\usb\newer.exe`
	w := kit.BootWine(t)
	w.Copy(kit.Prepared(t, "wine/"+kit.Old+".exe"), older)
	w.Copy(kit.Prepared(t, "wine/"+kit.New+".exe"), newer)
	runs := func(version string) {
		t.Helper()
		w.IsRegistered()
		w.Run(kit.Pacectl, "node", "--json").Contains(`"version":"` + version + `"`)
	}

	w.Run(older, install)
	w.Run(newer, install)
	w.Run(newer, install).Changes("nothing")
	w.Try(older, install, "--name=birch").Exits(1)
	w.HasSettings().Omits("birch")
	runs(kit.New)

	// The refusal advises this way to downgrade.
	w.Run("cmd", "/c", "ren", kit.Program, "kept.exe")
	w.Run(older, install)
	runs(kit.Old)

	w.Install(kit.Old)
	w.Try(newer, install).Exits(1).Contains("msi")
	runs(kit.Old)
}

func TestKindsOfHelpers(t *testing.T) {
	const script = `@echo {"configuration":{"site":"%~1"}}` + "\r\n@rem Köln\r\n"
	w := boot(t)
	w.Write(`C:\tools\bin\helper.cmd`, script)
	w.GiveToUser(`C:\tools`)
	for helper, cause := range map[string]string{
		`C:\tools\bin\helper.cmd`: `C:\tools,`, `C:\users\ann\helper.cmd`: "user's folder",
		kit.ProgramDir + `\helper.sh`: "interpreter", kit.ProgramDir + `\helper.ps1`: "BOM",
	} {
		w.Write(helper, script)
		t.Log(w.Try(kit.Program, install, "--provision-helper="+helper).Exits(1).Contains(cause).Output)
	}
	t.Log(w.Try(kit.Program, install, "--provision-helper="+kit.ProgramDir+`\helpr.cmd`).Exits(1).Output)
	w.Try("reg", "query", kit.SettingsKey).Fails()

	w.Write(kit.ProgramDir+`\helper.cmd`, script)
	w.Run(kit.Program, install, "--provision-helper="+kit.ProgramDir+`\helper.cmd "New York"`)
	awaitValue(t, w, "New York")
}

// Wine's powershell.exe starts, but does nothing. The acceptance test runs the script on a real Windows.
func TestPowerShellStartsAHelper(t *testing.T) {
	w := boot(t)
	w.Copy(kit.Root+"docs/examples/helper.ps1", `C:\tools\helper.ps1`)
	w.Run(kit.Program, install, `--provision-helper=C:\tools\helper.ps1`)
	queue := kit.Poll(t, "the helper's result", func() (string, bool) {
		output := w.Try(kit.Pacectl, "queue", "--json").Output
		return output, strings.Contains(output, "helper.ps1")
	})
	if !strings.Contains(queue, "printed nothing") {
		t.Error(queue)
	}
}

func TestUsersConfigIsRefusedButStopsNoService(t *testing.T) {
	const ours = kit.ProgramDir + `\node.yaml`
	w := boot(t)
	for _, file := range []string{`C:\users\ann\node.yaml`, `C:\tools\node.yaml`} {
		w.Write(file, "name: birch")
		w.GiveToUser(file)
		t.Log(w.Try(kit.Program, install, "--config="+file).Exits(1).Contains(file).Output)
	}
	w.Try("reg", "query", kit.SettingsKey).Fails()

	w.Write(ours, "name: birch")
	w.Run(kit.Program, install, "--config="+ours).Omits(ours)
	w.GiveToUser(ours)
	w.Run(kit.Program, install, "--log-level=debug").Field("note").Contains(ours)
}
