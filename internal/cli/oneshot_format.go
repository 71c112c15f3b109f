package cli

// This file formats text for the one-shot flags and "pacectl node". Scripts parse it, so never change a format.

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

// words joins columns with spaces. Each column is one word that is safe in a shell.
func words(columns ...string) string { return strings.Join(slicesx.Map(columns, display.Word), " ") }

// quoted formats a local path or name as one column. It quotes a text with spaces, and turns "" into "-".
func quoted(s string) string {
	if strings.Contains(s, " ") {
		return strconv.Quote(s)
	}
	return cmp.Or(s, "-")
}

// heard formats the optional HeardMS of a document, and appends suffix, such as " ago". nil gives "never".
func heard(heardMS *int64, suffix string) string {
	if heardMS == nil {
		return "never"
	}
	return display.Span(api.Millis(*heardMS)) + suffix
}

// minutesLeft rounds up, so that it is 0 only when auto-approve has ended.
func minutesLeft(w api.AutoApprove) int64 { return (max(w.LeftMS, 0) + 59_999) / 60_000 }

// viewLine says whether an answer came from the leader, or from another node's copy of the fleet's state.
// For a copy, it also says how old that is.
func viewLine(view api.View) string {
	line := "of the leader itself, current"
	if !view.Leads {
		mode := words(view.Mode.String())
		line = fmt.Sprintf("of a %s's applied state, revision %d, %s", mode, view.Revision, viewAge(view))
	}
	if view.LeaderSilentMS > 0 {
		line += ", no leader is heard since " + display.Span(api.Millis(view.LeaderSilentMS))
	}
	return line
}

// viewAge says how old a node's copy of the fleet's state is. Without a leader, the copy gets no updates.
func viewAge(view api.View) string {
	switch {
	case view.AsOfMS >= 1000: // An age below one second is not worth printing.
		return "as of " + display.Span(api.Millis(view.AsOfMS)) + " ago"
	case view.LeaderSilentMS > 0:
		return "as of " + display.Span(api.Millis(view.LeaderSilentMS)) + " ago"
	case view.Behind > 0:
		return fmt.Sprintf("catching up, %d entries behind", view.Behind)
	}
	return "current"
}

func conditionLine(c api.ConditionStatus) string {
	return words(c.Severity, c.ID) + " since " + display.Span(api.Millis(c.SinceMS)) + ": " + c.Detail
}
