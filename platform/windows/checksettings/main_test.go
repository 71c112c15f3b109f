package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"pace-node/internal/machine/config"
)

func TestCheck(t *testing.T) {
	const program = `C:\Windows\Installer\MSI7097.tmp`
	for _, c := range []struct {
		line   string
		status int
		want   string // "" = nothing is refused
	}{
		{program + ` PACE_FLEET_SEED=fleet.example`, config.ExitOK, ""},
		{`"` + program + `" PACE_FLEET_SEED=fleet.example`, config.ExitOK, ""},
		{`"C:\Program Files\x.exe"   PACE_FLEET_SEED=[::1]:6674`, config.ExitOK, ""},
		{program + ` PACE_FLEET_SEED=a.example [::1]:6674	10.1.2.3`, config.ExitOK, ""},
		{program + ` PACE_FLEET_SEED=`, config.ExitOK, ""},
		{program + ` PACE_DISCOVERY_REPLY_PORT=6682`, config.ExitOK, ""},
		{program + ` PACE_DISCOVERY_REPLY_PORT=0`, config.ExitOK, ""},
		{program + ` PACE_DISCOVERY_REPLY_PORT=6681`, config.ExitConfig, "PACE_DISCOVERY_REPLY_PORT"},
		{program + ` PACE_DISCOVERY_REPLY_PORT=66820`, config.ExitConfig, "PACE_DISCOVERY_REPLY_PORT"},
		{program + ` PACE_FLEET_SEED=a.example "b c" d`, config.ExitConfig, `"\"b"`},
		{program + ` PACE_FLEET_SEED=a.example\`, config.ExitConfig, `a.example\\`},
		{program + ` PACE_FLEET_SEED="a.example`, config.ExitConfig, `\"a.example`},
		{program + ` PACE_FLEET_SEED=a" --name="b`, config.ExitConfig, "PACE_FLEET_SEED"},
		{program + ` PACE_FLEET_ID=0123`, config.ExitConfig, "PACE_FLEET_ID"},
		{program + ` PACE_FLEET_SED=a`, config.ExitConfig, "PACE_FLEET_SEED"},
		{program + ` PACE_JOIN=pace1-AAAA`, config.ExitConfig, "invite"},
		{program + ` words`, config.ExitConfig, "words"},
		{program, config.ExitConfig, "unexpected argument"},
		{`"` + program, config.ExitConfig, "unexpected argument"},
	} {
		logged := ""
		status := check(c.line, func(text string) { logged += text })
		if status != c.status || (logged != "") != (c.want != "") || !strings.Contains(logged, c.want) {
			t.Errorf("%s: status %d, want %d; logged %q, want %q", c.line, status, c.status, logged, c.want)
		}
		if c.status != config.ExitOK && !strings.Contains(logged, "nothing was changed") {
			t.Errorf("%s: logged %q", c.line, logged)
		}
	}
}

// Windows Installer ignores a property that the package does not name.
func TestPackageStoresOrRefusesEverySetting(t *testing.T) {
	source, err := os.ReadFile("../../../packaging/windows/pace-node.wxs")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range config.IgnoredByInstall(func(string) (string, bool) { return "set", true }) {
		if !regexp.MustCompile(`\b` + name + `\b`).Match(source) {
			t.Errorf("pace-node.wxs neither stores nor refuses %s", name)
		}
	}
}
