//go:build linux && packages && nightly

package winservice

import (
	"regexp"
	"testing"

	"pace-node/test/bundletest"
	"pace-node/test/packages/kit"
)

const signWithOps = `--key=C:\ops`

// found makes w the first machine of a fleet that trusts the key ops. Wine has no ssh-keygen.
func found(t *testing.T, w *kit.Wine) {
	key := bundletest.NewKey(t)
	w.Copy(key.File, `C:\ops`)
	w.Copy(key.File+".pub", `C:\ops.pub`)
	w.Run(kit.Program, install)
	w.Run(kit.Pacectl, "trust", `C:\ops.pub`)
}

func push(w *kit.Wine) kit.Result {
	return w.Try(kit.Pacectl, "push", `C:\site`, signWithOps, "--soak=0", "--yes")
}

// These are the first steps of docs/install/windows.md.
func TestFirstFleetOfWindowsAlone(t *testing.T) {
	first := boot(t)
	second := first.AddWine()
	found(t, first)
	printed := first.Run(kit.Pacectl, "invite", `--key=C:\ops.pub`).Output
	t.Log(printed)

	second.Copy(kit.Prepared(t, "wine/"+kit.New+".exe"), kit.Program)
	t.Log(second.Run(kit.Program, install, "--join="+regexp.MustCompile(`pace1-\S+`).FindString(printed)).Output)
	second.AwaitHTTP("/metrics", `pace_formation_mode{mode="learner"} 1`)

	t.Log(first.Run(kit.Pacectl, "new", `C:\site`).Output)
	t.Log(first.Run(kit.Pacectl, "push", `C:\site`, signWithOps).Contains("2 of 2").Output)
	first.Read(`C:\ProgramData\pace-hello.txt`).Contains("win1")
	second.Read(`C:\ProgramData\pace-hello.txt`).Contains("win2")
}

func TestBatchFilesAndCommandsUseUTF8(t *testing.T) {
	w := boot(t)
	found(t, w)
	run := func(command string) kit.Result {
		return w.Try(kit.Pacectl, "run", "--all", signWithOps, "--", "cmd", "/c", command)
	}
	run("echo Müller Łódź").Exits(0).Contains("Müller Łódź")
	run("exit 3010").Fails().Contains("3010")

	w.Write(`C:\site\apply.cmd`, "@chcp\r\n@exit /b 7\r\n")
	push(w).Fails().Contains("status 7", "65001")
}

func TestPlantedFileIsReplacedAndPlantedFolderIsRefused(t *testing.T) {
	const planted = `C:\ProgramData\tool.cmd`
	w := boot(t)
	found(t, w)
	w.Write(`C:\site\tool.cmd`, "ours")
	pushTo := func(path string) kit.Result {
		w.Write(`C:\site\pace.yaml`, "files: [{from: tool.cmd, to: '"+path+"'}]")
		return push(w)
	}

	w.Write(planted, "ours")
	w.GiveToUser(planted)
	pushTo(planted).Exits(0)
	w.Run(kit.Pacectl, "output", "win1").Contains("replaced " + planted)

	// A user's profile is hers.
	for _, folder := range []string{`C:\users\eve`, `C:\Tools`} {
		w.Write(folder+`\hers`, "")
		w.GiveToUser(folder)
	}
	pushTo(`C:\users\eve\bin\tool.cmd`).Exits(0)
	if _, err := w.ReadFile(planted); err != nil {
		t.Error("no command would run on the user's file, but it has not come back")
	}
	t.Log(pushTo(`C:\Tools\bin\tool.cmd`).Fails().Contains(`C:\Tools belongs to`).Output)
}

func TestRunChangesASetting(t *testing.T) {
	w := boot(t)
	found(t, w)
	rename := []string{kit.Pacectl, "run", "--all", signWithOps, "--", "pace-node", install, "--name=birch"}

	t.Log(w.Try(rename...).Output) // The restart ends the command, so its result is unknown.
	w.Until(`"name":"birch"`, kit.Pacectl, "node", "--json")
	w.Until("changed nothing", rename...)
}
