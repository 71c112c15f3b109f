package cli

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/executor"
)

// machineHistory prints a machine's attempts and runs since a time, in Unix seconds.
func (a *app) machineHistory(f *fleet, word string, start int64) error {
	m, err := f.find(word)
	if err != nil {
		return err
	}

	reader := api.OutputReader{Send: a.send, Own: m.Self, Request: api.OutputRequest{ID: m.ID}}
	history, err := reader.History(a.ctx, start)
	if err != nil && !m.Self && api.FailureOf(err).Exit == config.ExitNoAnswer {
		return a.historyFromVoters(f, m, start, api.FailureOf(err).Reason)
	}
	if err != nil {
		return err
	}

	signers := a.signerNames(f)
	return a.print(&history, func(t *text) {
		if len(history.Entries) == 0 {
			t.line("%s has no attempts or runs to show.", bold(f.name(m)))
			return
		}
		t.table(each(history.Entries, func(e executor.Entry) []styled { return entryRow(e, signers) }),
			5, "ATTEMPT", "WHEN", "WHAT", "BY", "RESULT")
		t.line("\n%s", a.hint("To read what one printed, run: pacectl output "+f.arg(m)+" --attempt=NUMBER"))
	})
}

func entryRow(e executor.Entry, signers signerNames) []styled {
	const whatWidth = 60 // One long command must not push all results off the screen.
	what := []rune(e.What)
	if len(what) > whatWidth {
		what = append(what[:whatWidth-3], []rune("...")...)
	}

	by := each(e.Signers, func(s executor.Signer) string { return signers.show(s.Fingerprint, s.Name) })
	result := plain(e.Result)
	if e.Outcome == executor.OutcomeFailed {
		result = red(e.Result)
	}
	return []styled{bold(strconv.FormatInt(e.Attempt, 10)), dim(dayAndTime(e.At)), plain(string(what)),
		plain(cmp.Or(strings.Join(by, ", "), "-")), result}
}

// historyFromVoters prints what the voters know of a machine that cannot be asked.
func (a *app) historyFromVoters(f *fleet, m member, start int64, why string) error {
	log, err := a.auditLog(f)
	if err != nil {
		return err
	}
	entries := filter(log.Entries, func(e api.AuditEntry) bool { return e.At >= start && isAbout(e, m.ID) })
	slices.Reverse(entries)

	signers := a.signerNames(f)
	return a.print(&api.MachineHistory{ID: m.ID, Unavailable: why, Log: entries}, func(t *text) {
		t.line("%s", yellow(why+"."))
		t.line("Each machine keeps its own history. This is only what the voters know.")
		t.line("\nPush: %s. Configuration: %s.\n", pushOf(m), configuration(m.Configuration))
		printLog(t, entries, signers, dayAndTime)
	})
}

// dayAndTime returns a local time such as "Tue 14:02". If the weekday would be ambiguous, it gives the date.
func dayAndTime(unix int64) string {
	at := time.Unix(unix, 0)
	if age := time.Since(at); age > -time.Hour && age < 6*24*time.Hour {
		return at.Format("Mon 15:04")
	}
	return at.Format("2006-01-02 15:04")
}

// addSinceFlag declares --since. The result returns the earliest time to show, in Unix seconds.
func addSinceFlag(cmd *cobra.Command) (start func() int64) {
	var span time.Duration
	addDurationFlag(cmd.Flags(), &span, "since", 0, "show only what happened in the last `DURATION`, such as 2h or 7d")
	return func() int64 {
		if !cmd.Flags().Changed("since") {
			return 0
		}
		return time.Now().Add(-span).Unix()
	}
}
