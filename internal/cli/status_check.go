package cli

// "pacectl status --check" follows the conventions of a Nagios plugin: one line on stdout, and an exit status.

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/selector"
	"pace-node/internal/membership/invite"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

// checkState is the exit status of status --check.
type checkState int

const (
	checkOK checkState = iota
	checkWarning
	checkCritical
	checkUnknown // the check itself failed
)

func (s checkState) String() string { return [...]string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}[s] }

// isMonitoringCheck reports whether cmd is "status --check", whose exit statuses differ from all others.
func isMonitoringCheck(cmd *cobra.Command) bool {
	check, _ := cmd.Flags().GetBool("check") // false for a command without that flag
	return check && cmd.Name() == "status"
}

// checkStatus prints the line of status --check. words are the command's arguments: names of machines, or filters such
// as env=prod. If a machine that they select is not online, the state is CRITICAL.
func checkStatus(s *session.Session, words []string) error {
	s.ReadHelperFor(selector.Split(words...)) // The verdict warns of a helper that cannot be read.
	f, err := s.Fleet()
	if err != nil {
		return err
	}
	addLastLines(s, f)       // what the failed scripts printed last
	var required api.Summary // the machines that must be online
	if len(words) > 0 {
		if required, err = s.CountSelected(words); err != nil {
			return err
		}
	}

	state, summary := checkFleet(f, required)
	// A group may be empty on purpose. So such a label changes no state, and stays out of stderr, which cron mails.
	if unmatched := s.UnmatchedLabels(selector.Split(words...), nil); len(unmatched) > 0 {
		summary += " (no machine has " + ui.List(unmatched) + ")"
	}
	if err := s.UI.Print(f.FleetStatus, func(t *ui.Text) { t.Line("%s", checkLine(state, summary)) }); err != nil {
		return err
	}
	return ui.ExitStatus(state) // This error prints nothing. It only sets the exit status, which is 0 for OK.
}

// checkStates has the exit status for each verdict.
var checkStates = map[api.Level]checkState{api.OK: checkOK, api.Warning: checkWarning, api.Critical: checkCritical}

// checkFleet returns the fleet's verdict, and a sentence about its worst problem.
// The verdict is critical if one of the required machines is not online.
func checkFleet(f *session.Fleet, required api.Summary) (checkState, string) {
	state, known := checkStates[f.Verdict.Level]
	if !known {
		return checkUnknown, "the node gave no verdict"
	}

	problems := slicesx.Map(f.Verdict.Problems, func(p api.Problem) string { return describeProblem(f, p) })
	if away := required.Machines - required.Online; away > 0 {
		state = checkCritical
		// A machine that is not online is offline, or its status is unknown.
		// First has only a few machines of each kind.
		names := slicesx.Map(slices.Concat(required.Offline.First, required.Unknown.First), f.Name)
		problems = slices.Insert(problems, 0, "Not online: "+ui.ListOf(names, away))
	}

	switch len(problems) {
	case 0:
		counts := fmt.Sprintf("%s, %d online", ui.Count(f.Summary.Machines, "machine"), f.Summary.Online)
		if expired := f.Summary.ExpiredOffline.Count; expired > 0 {
			counts += fmt.Sprintf(", %d offline with an expired certificate", expired)
		}
		return state, counts
	case 1:
		return state, problems[0]
	}
	return state, problems[0] + " (and more; run pacectl status)"
}

// checkLine formats a result. Nagios would read the text after a "|" as performance data.
func checkLine(state checkState, summary string) string {
	return state.String() + ": " + strings.ReplaceAll(display.Sentence(summary), "|", "/")
}

// asUnknown turns an error of status --check into the state UNKNOWN. Our usual exit statuses would mean other states.
func asUnknown(out *ui.Console, err error) error {
	// An ExitStatus means that the command has printed its result. A status from 0 to 3 is a state, and stays.
	status, printed := errors.AsType[ui.ExitStatus](err)
	isCheckResult := printed && checkState(status) <= checkUnknown
	if err == nil || isCheckResult {
		return err
	}

	failure := api.FailureOf(err)
	failure.Exit = int(checkUnknown)
	if out.JSON {
		return &failure // The caller prints it as JSON.
	}
	// The reason may quote an invite, which is a password. Redact hides it.
	fmt.Fprintln(out.Stdout, checkLine(checkUnknown, invite.Redact(failure.Reason)))
	return ui.ExitStatus(checkUnknown)
}
