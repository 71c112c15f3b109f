package ledger

// systemd keeps its units in memory. Without a reload, "systemctl restart" would start the old definition, and a broken
// unit file would pass the canary.

import (
	"path"
	"slices"
	"strings"
)

// reloadSystemd is the command with the role Reload.
const reloadSystemd = "systemctl daemon-reload"

var unitTypes = []string{"service", "socket", "timer", "path", "mount", "automount", "swap", "target", "slice"}

// unitOf returns the name of the unit that a path belongs to, or "". The path may be the unit's file, a link to that,
// or one of its drop-ins. Only the names count, because systemd can link a unit from any folder.
func unitOf(file string) string {
	name := path.Base(file)
	if slices.Contains(unitTypes, strings.TrimPrefix(path.Ext(name), ".")) {
		return name
	}

	// The folder is like shop.service.d, or like service.d for all services.
	unit, isDropInFolder := strings.CutSuffix(path.Base(path.Dir(file)), ".d")
	unitType := strings.TrimPrefix(path.Ext("."+unit), ".")
	if isDropInFolder && path.Ext(name) == ".conf" && slices.Contains(unitTypes, unitType) {
		return unit
	}
	return ""
}

// withReload adds one reload of systemd to commands, if a unit has changed.
//
// The reload comes before the commands, so that they restart services with their new definitions. Only the commands of
// removed units come before it. A running timer whose file is gone fails at the reload, so it must be stopped first.
// A masked unit counts as removed, because the reload forgets its definition too, and with that its ExecStop.
func (l *Ledger) withReload(commands []DueCommand, wants []Want, isInstalled func(unit string) bool) []DueCommand {
	changed := map[string]Record{}
	isRemoved := map[string]bool{} // by unit
	for file, r := range l.Records {
		if !r.ReloadDue {
			continue
		}
		changed[file] = r
		if unit := unitOf(file); unit == path.Base(file) {
			isRemoved[unit] = !isInstalled(unit)
		}
	}
	if len(changed) == 0 {
		return commands
	}
	for _, want := range wants { // The unit's own command may link it from a folder that systemd does not search.
		if want.Kind != Nothing {
			delete(isRemoved, path.Base(want.Path))
		}
	}
	for _, want := range wants {
		if want.Target == "/dev/null" && unitOf(want.Path) == path.Base(want.Path) {
			isRemoved[path.Base(want.Path)] = true
		}
	}

	hasRemovedUnit := map[string]bool{} // by command
	needsReload := map[string]bool{}    // by command
	for file, r := range changed {
		for _, command := range r.Due {
			if isRemoved[unitOf(file)] {
				hasRemovedUnit[command.Text] = true
			} else {
				needsReload[command.Text] = true
			}
		}
	}

	var before, after []DueCommand
	for _, command := range commands {
		if hasRemovedUnit[command.Text] && !needsReload[command.Text] {
			before = append(before, command)
		} else {
			after = append(after, command)
		}
	}
	return slices.Concat(before, []DueCommand{{Text: reloadSystemd, Role: Reload}}, after)
}
