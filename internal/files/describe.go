package files

// This file describes what has happened to a path, for an attempt's output.

import (
	"fmt"
	"strings"

	"pace-node/internal/files/disk"
	"pace-node/internal/files/ledger"
)

// describe returns the line of output for a change that was made.
func (w *work) describe(c change) string {
	verbs := map[ledger.Action]string{
		ledger.Add: "added", ledger.Replace: "replaced", ledger.Remove: "removed", ledger.Restore: "restored",
	}
	line := verbs[c.Action] + " " + c.want.Path
	switch {
	case c.Save != nil && c.Edited:
		return line + "; somebody had changed it, and " + w.describeCopy(*c.Save)
	case c.Save != nil:
		return line + "; " + w.describeCopy(*c.Save)
	case c.SaveOwn != nil:
		return line + "; " + w.describeCopy(*c.SaveOwn)
	case c.KeepsOriginal:
		return line + w.describeOriginal(c.Record)
	}
	return line
}

// warningsOf returns what an operator must know about a step.
func warningsOf(step ledger.Step) (warnings []string) {
	if step.Discards {
		warnings = append(warnings, "something else had changed it meanwhile; if an installer did, run that again")
	}
	if step.KeepsOriginal && step.Record.Original.IsFormerSecret {
		warnings = append(warnings, "its original may have a secret of an earlier fleet, so it does not come back")
	}
	if step.BarsCommand && step.Changes() {
		warnings = append(warnings, "its former command does not run, because that may give access to its secret")
	}
	if access := step.Narrowed; access != nil {
		warnings = append(warnings, fmt.Sprintf("it loses the access that its entry gave, and gets the mode %o and "+
			"the group %s", access.Mode, disk.GroupName(access.GID)))
	}
	if writers := describeWriters(step.Writers); writers != "" {
		warnings = append(warnings, writers)
	}
	return warnings
}

// describeWriters returns "" if only root can write.
func describeWriters(writers ledger.Writers) string {
	var names []string
	if writers.UID != 0 {
		names = append(names, "the user "+disk.UserName(writers.UID))
	}
	if writers.GID != 0 {
		names = append(names, "the group "+disk.GroupName(writers.GID))
	}

	switch {
	case writers.Everybody:
		return "every user can still write to it"
	case len(names) == 0:
		return ""
	}
	return strings.Join(names, " and ") + " can still write to it"
}

func (w *work) describeOriginal(record ledger.Record) string {
	original := record.Original.Copy
	if original == nil || (original.Lost && original.Aside == "") {
		return ""
	}
	return "; " + w.describeCopy(*original)
}
