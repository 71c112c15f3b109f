//go:build linux && packages

package winservice

import (
	"strings"
	"testing"

	"pace-node/test/packages/kit"
)

// Wine has no PowerShell, so this test sees only that --then is passed to it, and what its exit status does.
func TestValuesReachAService(t *testing.T) {
	const (
		helper     = kit.ProgramDir + `\helper.cmd`
		folder     = `C:\ProgramData\shop\values`
		powerShell = `C:\windows\system32\WindowsPowerShell\v1.0\powershell.exe`
	)
	w := boot(t)
	answer := func(value string) {
		w.Write(helper, `@echo {"configuration":{"a":"`+value+`"},"pace":{"files":{"d/token":{"text":"t"}}}}`+"\r\n")
	}
	answer("first")
	w.Run(kit.Program, install, "--name=win", "--provision-helper="+helper)
	w.Until("first", kit.Pacectl, "values")
	values := func(flags ...string) []string {
		return append([]string{kit.Pacectl, "values", "--to=" + folder}, flags...)
	}

	// Wine keeps no access list, so the unit tests of package disk check that of the copy.
	w.Run(values("--all", "--group=Users")...)
	w.Try(values("--group=nobody at all")...).Exits(2)
	w.Write(folder+`\own`, "own")
	w.Run(values()...)
	w.Read(folder + `\own`).Prints("own")
	if _, err := w.ReadFile(folder + `\files\d\token`); err == nil {
		t.Error("a file has stayed without --all")
	}

	w.Write(`C:\planted\a`, "")
	w.GiveToUser(`C:\planted`)
	w.Try(kit.Pacectl, "values", `--to=C:\planted\values`).Exits(4)

	w.Copy(kit.Prepared(t, "wine/netsh.exe"), powerShell) // It logs its arguments, and fails.
	w.NetshCalls()
	w.Try(values("--then=Restart-Service 'a shop'")...).Exits(1)
	w.NetshCalls().Contains("-Command|", "Restart-Service 'a shop'")

	w.Start(values("--watch")...)
	w.StopService()
	answer("second")
	w.Run("sc", "start", "PaceNode")
	w.Until("", kit.Pacectl, "apply", "win")
	kit.Poll(t, "the new value", func() (string, bool) {
		copied, _ := w.ReadFile(folder + `\configuration.json`)
		return string(copied), strings.Contains(string(copied), "second")
	})
	w.Try(values()...).Exits(4) // The watcher has the folder.
}
