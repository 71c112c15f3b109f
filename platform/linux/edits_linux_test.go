package linux

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"pace-node/internal/machine/host"
)

// "systemctl edit --full" keeps the mark that says who wrote the unit.
func TestEditsOfAUnitAreSaved(t *testing.T) {
	m := newLinux(t)
	m.install(host.Registration{}, "daemon-reload enable restart")
	data, _ := os.ReadFile(m.root + ownUnit)
	unit := string(data)
	saved := func(edit string) bool {
		files, _ := filepath.Glob(m.root + ownUnit + "?*")
		return slices.ContainsFunc(files, func(file string) bool { return host.FileContains(file, edit) })
	}

	// An earlier version wrote no checksum, and had other comments and fewer settings.
	earlier := regexp.MustCompile(`(?m)^(# checksum|Restart)=.*\n`).ReplaceAllString(unit, "") + "# earlier\n"
	m.write(ownUnit, earlier)
	m.install(host.Registration{}, "daemon-reload restart")
	if saved("") {
		t.Error("a unit without edits was saved")
	}

	m.write(ownUnit, earlier+"Nice=1\n")
	m.install(host.Registration{}, "daemon-reload restart")
	m.write(ownUnit, unit+"Nice=2\n")
	m.install(host.Registration{}, "daemon-reload restart")
	m.write(ownUnit, unit+"Nice=3\n")
	m.uninstall("stop disable daemon-reload")
	for _, edit := range []string{"Nice=1", "Nice=2", "Nice=3"} {
		if !saved(edit) {
			t.Errorf("%s is lost", edit)
		}
	}
}
