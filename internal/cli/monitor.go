package cli

// "pacectl status --check" follows the conventions of a Nagios plugin: one line on stdout, and an exit status.

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/join/invite"
	"pace-node/internal/rollout/plan"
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

// checkStatus prints the line of status --check. The machines that the words select must be online.
func (a *app) checkStatus(words []string) error {
	f, err := a.fleetWithJoin()
	if err != nil {
		return err
	}
	var required []member
	if len(words) > 0 {
		if required, err = f.selected(words); err != nil {
			return err
		}
	}

	state, summary := f.check(required)
	if err := a.print(f.FleetStatus, func(t *text) { t.line("%s", checkLine(state, summary)) }); err != nil {
		return err
	}
	return exitStatus(state)
}

// check returns the fleet's state, and a sentence about its worst problem.
func (f *fleet) check(required []member) (checkState, string) {
	var critical, warnings []string
	if f.Joining != nil {
		warnings = append(warnings, f.name(f.self)+" has not joined its fleet yet")
	} else if f.leaderless() {
		critical = append(critical, f.name(f.self)+" cannot reach a leader")
	}
	if away := filter(required, func(m member) bool { return m.Status != api.Online }); len(away) > 0 {
		critical = append(critical, "Not online: "+list(each(away, f.name)))
	}

	problems, _ := f.problems()
	for _, p := range problems {
		if p.label == severityLabels["alert"] {
			critical = append(critical, p.what)
		} else {
			warnings = append(warnings, p.what)
		}
	}

	// A deferral is harmless only on a machine that already has a configuration.
	if bare := filter(f.configured(plan.Deferred), func(m member) bool { return m.Push == 0 }); len(bare) > 0 {
		warnings = append(warnings, fmt.Sprintf("Deferred and never configured: %s. To skip the wait, run: %s",
			list(each(bare, f.name)), "pacectl apply --now "+f.arg(bare[0])))
	}

	all := slices.Concat(critical, warnings)
	if len(all) == 0 {
		return checkOK, fmt.Sprintf("%s, %d online", count(len(f.Members), "machine"), len(f.inState(api.Online)))
	}

	summary := all[0]
	if len(all) > 1 {
		summary += " (and more; run pacectl status)"
	}
	if len(critical) > 0 || (f.Rollout != nil && f.Rollout.Progress == plan.Stopped) {
		return checkCritical, summary
	}
	return checkWarning, summary
}

// checkLine formats a result. Nagios would read the text after a "|" as performance data.
func checkLine(state checkState, summary string) string {
	return state.String() + ": " + strings.ReplaceAll(api.Sentence(summary), "|", "/")
}

// asUnknown turns an error of status --check into the state UNKNOWN. Our usual exit statuses would mean other states.
func (a *app) asUnknown(err error) error {
	status, printed := errors.AsType[exitStatus](err)
	if err == nil || (printed && checkState(status) <= checkUnknown) {
		return err
	}

	failure := api.FailureOf(err)
	failure.Exit = int(checkUnknown)
	if a.json {
		return &failure
	}
	fmt.Fprintln(a.Stdout, checkLine(checkUnknown, invite.Redact(failure.Reason)))
	return exitStatus(checkUnknown)
}
