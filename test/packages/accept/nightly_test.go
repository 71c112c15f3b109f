//go:build linux && packages && nightly

// Package accept runs test/acceptance under systemd and Wine.
package accept

import (
	"path/filepath"
	"strings"
	"testing"

	"pace-node/test/acceptance"
	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

func TestWindowsWithALinuxLeader(t *testing.T) {
	linux := kit.Boot(t)
	linux.Write("/etc/answer.json", acceptance.Answer)
	linux.Install(kit.New, "PACE_PROVISION_DEFAULT=/etc/answer.json")
	leader := acceptance.Machine{
		Exec: func(args ...string) (string, bool) {
			result := linux.Try("pacectl '" + strings.Join(args, "' '") + "'")
			return result.Output, result.Status == 0
		},
		ExecWithInput: func(input string, args ...string) (string, bool) {
			linux.Write("/root/input", input)
			result := linux.Try("pacectl '" + strings.Join(args, "' '") + "' </root/input")
			return result.Output, result.Status == 0
		},
		Upload: func(path string) string {
			linux.Copy(path, "/root/")
			return "/root/" + filepath.Base(path)
		},
	}

	wine := linux.AddWine()
	target := acceptance.Machine{
		Exec: func(args ...string) (string, bool) {
			result := wine.Try(args...)
			return result.Output, result.Status == 0
		},
		Upload: func(path string) string {
			wine.Copy(path, `C:\`+filepath.Base(path))
			return `C:\` + filepath.Base(path)
		},
		Download: wine.ReadFile,
	}

	acceptance.Test{
		Leader:  leader,
		Seed:    "10.79.0.1:6674",
		Target:  target,
		Old:     kit.Prepared(t, kit.Old+"/*.msi"),
		New:     kit.Prepared(t, kit.New+"/*.msi"),
		Example: kit.Root + "docs/examples/upgrade/apply.cmd",
		Wine:    true,
	}.Run(t)
	wine.IsNotInstalled()
}

// This is the program that a person runs on a real machine.
func TestDebian(t *testing.T) {
	h := kit.Boot(t)
	h.Copy(kit.Prepared(t, kit.Old+"/*.deb"), "/root/old.deb")
	h.Copy(kit.Prepared(t, kit.New+"/*.deb"), "/root/new.deb")
	h.Copy(kit.Prepared(t, "unpacked/usr/bin/pace-node"), "/root/leader")
	h.Copy(kit.Prepared(t, "acceptance"), "/root/acceptance")
	t.Log(h.Run("/root/acceptance -disposable -test.v").Output)
}
