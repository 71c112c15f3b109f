//go:build linux

package packages

import (
	"strings"
	"testing"
)

// The service is enabled and started by the first try that succeeds, and by no other.
func TestSecondTryFinishesTheInstall(t *testing.T) {
	const pacectl = "#!/bin/sh\n! grep -q bad\n"
	const systemctl = `#!/bin/sh
echo "systemctl $*" >>"$SCRATCH/log"
case "$*" in
*preset*) : >"$SCRATCH/enabled" ;;
*is-enabled*) [ -e "$SCRATCH/enabled" ] ;;
*is-failed*) false ;;
esac
`
	formats := []struct{ script, first, again, upgrade, enable string }{
		{"deb/postinst", "configure", "configure", "configure 0.0.1-1", "helper enable"},
		{"rpm/post", "1", "2", "2", "preset"},
	}
	// Each try has its variables. Only the last try may succeed.
	for name, tries := range map[string][]string{
		"a corrected seed":    {"PACE_FLEET_SEED=bad", "PACE_FLEET_SEED=bad", "PACE_FLEET_SEED=alder"},
		"a dropped seed":      {"PACE_FLEET_SEED=bad", ""},
		"a corrected invite":  {"PACE_JOIN=bad", "", "PACE_JOIN=good"},
		"a forgotten pin":     {"PACE_FLEET_ID=a@b PACE_NAME=bad", "PACE_NAME=birch", "PACE_FLEET_ID=a@b"},
		"a pin that is ended": {"PACE_FLEET_ID=bad", "", "PACE_FLEET_ID=none"},
	} {
		for _, format := range formats {
			s := newScratch(t)
			s.write(booted, "")
			s.write("usr/bin/pacectl", pacectl)
			s.write("fake/systemctl", systemctl)

			argument := format.first
			for i, variables := range tries {
				status, called, output := s.run(format.script, strings.Fields(variables), argument)
				last := i == len(tries)-1
				enables, starts := strings.Contains(called, format.enable), strings.Contains(called, " restart")
				if (status == 0) != last || enables != last || starts != last {
					t.Errorf("%s, %s, try %d: status %d, enables %v, starts %v\n%s",
						format.script, name, i+1, status, enables, starts, output)
				}
				argument = format.again
			}

			status, called, _ := s.run(format.script, nil, strings.Fields(format.upgrade)...)
			if status != 0 || strings.Contains(called, " restart") {
				t.Errorf("%s, %s: a later upgrade has status %d, and calls %s", format.script, name, status, called)
			}
		}
	}
}
