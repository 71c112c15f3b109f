package executor

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"pace-node/internal/files"
	"pace-node/internal/files/ledger"
	"pace-node/internal/format/messages"
	"pace-node/internal/util/lazy"
)

// afterPlacing adds the outcome of placing an attempt's files. After a restart, an attempt places them a second time.
// That leaves the same files again, but does not repeat a change.
func afterPlacing(a messages.SideEffects, outcome files.Outcome) messages.SideEffects {
	a.Left = cmp.Or(appendPaths("", outcome.Paths(ledger.Leave)), a.Left)
	a.Restored = appendPaths(a.Restored, outcome.Paths(ledger.Restore))
	a.Unsettled = cmp.Or(appendPaths("", outcome.NewLeftovers), a.Unsettled)
	a.Replaced = appendPaths(a.Replaced, outcome.Paths(ledger.Replace))
	a.Discarded = appendPaths(a.Discarded, outcome.Discarded)
	a.SetAside = appendPaths(a.SetAside, outcome.SetAside)
	return a
}

// afterFailedCommand adds the paths of a former command that has failed, or that may no longer run on this machine.
func afterFailedCommand(status Status, command ledger.DueCommand, paths []string) messages.SideEffects {
	a := status.SideEffects
	if command.Attempt == status.Attempt { // Only in a revert is an attempt's own command a former one.
		a.StaleAfterRevert = appendPaths(a.StaleAfterRevert, paths)
	} else {
		a.Stale = appendPaths(a.Stale, paths)
	}
	return a
}

// afterReverting adds the outcome of one try to revert the files. The files that were gone come first.
func afterReverting(a messages.SideEffects, outcome files.Outcome) messages.SideEffects {
	a.Reverted = appendPaths(a.Reverted, outcome.Paths(ledger.Add, ledger.Restore, ledger.Replace))
	a.Discarded = appendPaths(a.Discarded, outcome.Discarded)
	a.SetAside = appendPaths(a.SetAside, outcome.SetAside)
	return a
}

// fullList matches a result of appendPaths that already ends with a count.
var fullList = lazy.Regexp(`(?s)^(.*) and (\d{1,7}) more$`)

// appendPaths adds as many paths to a list as fit, and counts the others.
func appendPaths(text string, paths []string) string {
	if match := fullList().FindStringSubmatch(text); match != nil {
		counted, _ := strconv.Atoi(match[2])
		return fmt.Sprintf("%s and %d more", match[1], counted+len(paths))
	}

	const room = messages.MaxSideEffects - len(" and 1000000 more")
	for i, path := range paths {
		longer := strings.TrimPrefix(text+", "+path, ", ")
		if len(longer) > room {
			return fmt.Sprintf("%s and %d more", text, len(paths)-i)
		}
		text = longer
	}
	return text
}

// noteSideEffects saves news at once, because the next command may restart this process.
func (a *applier) noteSideEffects(s *state, sideEffects messages.SideEffects) {
	if sideEffects != s.Status.SideEffects {
		s.Status.SideEffects = sideEffects
		a.store.saveOrRetry(*s)
	}
}
