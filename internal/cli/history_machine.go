package cli

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/signing"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
	"pace-node/internal/format/messages"
	"pace-node/internal/machine/config"
	"pace-node/internal/util/slicesx"
)

// machineHistory prints the attempts, runs and holds of the machine that word names, since start.
// The machine itself reports its attempts and its runs of "pacectl run". The holds come from the fleet's log.
// That log also shows the gaps in the machine's own record, as after its disk has returned to a snapshot.
func machineHistory(s *session.Session, f *session.Fleet, word string, start time.Time) error {
	m, err := s.Find(word)
	if err != nil {
		return err
	}

	reader := api.OutputReader{Send: s.Send, Own: m.Self, Request: api.OutputRequest{ID: m.ID}}
	history, err := reader.History(s.Ctx, start.Unix())
	if err != nil {
		// If another machine does not answer, show what the voters know. m.Self is the node that pacectl talks to.
		// If that node does not answer, pacectl cannot reach the voters either.
		if failure := api.FailureOf(err); failure.Exit == config.ExitNoAnswer && !m.Self {
			return historyFromVoters(s, f, m, start, failure.Reason)
		}
		return err
	}

	if history.DroppedUntil != 0 {
		s.UI.Note("%s has dropped attempts and runs from %s and earlier, to make room",
			f.Name(m), time.Unix(history.DroppedUntil, 0).Format(time.DateTime))
	}

	recorded := map[string]bool{}
	for _, entry := range history.Entries {
		recorded[entry.Run] = true
	}
	history.Log = slicesx.Filter(logAbout(s, f, m, start), func(e api.AuditEntry) bool {
		lacksRun := e.Did == fleet.ActionRun && !recorded[e.Run] && e.At > history.DroppedUntil
		return lacksRun || e.Did == fleet.ActionBundleLost || holdEvents[e.Did] != ""
	})
	signers := signing.FetchNames(s, f)
	return s.UI.Print(&history, func(t *ui.Text) {
		if len(history.Entries)+len(history.Log) == 0 {
			t.Line("%s has no attempts, runs or holds to show.", ui.Bold(f.Name(m)))
			return
		}
		t.Table(historyRows(m, history, signers), "ATTEMPT", "WHEN", "WHAT", "BY", "RESULT")
		t.Line("\n%s", s.Hint("To read what one printed, run: pacectl output "+f.Arg(m)+" --attempt=NUMBER"))
	})
}

// holdEvents has the words for the log's entries about holds.
var holdEvents = map[string]string{
	fleet.ActionHold:      "held",
	fleet.ActionLocalHold: "held on the machine itself",
	fleet.ActionRelease:   "released",
}

// historyRows merges a machine's own entries with those of the fleet's log, newest first.
// history.Entries and history.Log must both be sorted newest first.
func historyRows(m member, history api.MachineHistory, signers signing.Names) (rows [][]ui.Styled) {
	entries := history.Entries
	for _, event := range history.Log {
		for len(entries) > 0 && entries[0].At >= event.At {
			rows = append(rows, entryRow(entries[0], signers))
			entries = entries[1:]
		}
		rows = append(rows, eventRow(m, event, signers))
	}
	for _, entry := range entries {
		rows = append(rows, entryRow(entry, signers))
	}
	return rows
}

// eventRow shows a hold, or a gap in the machine's own record.
func eventRow(m member, event api.AuditEntry, signers signing.Names) []ui.Styled {
	what := strings.TrimSuffix(holdEvents[event.Did]+": "+event.Detail, ": ")
	by := cmp.Or(event.Login, "-")
	result := ui.Plain("-")

	switch {
	case event.Did == fleet.ActionRun:
		what = "run: see pacectl log"
		by = signers.Show(event.Signer, signers.AuthorOf(event.Signer))
		result = ui.Yellow("no record on the machine: lost, or never started")
	case event.Did == fleet.ActionBundleLost:
		what = "its disk was reset, or returned to a snapshot"
		result = ui.Yellow("earlier attempts are missing here")
	case event.Did == fleet.ActionLocalHold && m.Hold == nil: // The log has no entry for the end of a local hold.
		result = ui.Plain("ended")
	}
	return []ui.Styled{ui.Plain("-"), ui.Dim(dayAndTime(time.Unix(event.At, 0))), ui.Plain(what), ui.Plain(by), result}
}

func entryRow(e messages.Entry, signers signing.Names) []ui.Styled {
	const whatWidth = 60 // One long command must not push all results off the screen.
	what := []rune(e.What)
	if len(what) > whatWidth {
		what = append(what[:whatWidth-3], []rune("...")...)
	}

	// Each machine may have its own name for a key. So use s.Name only if the fleet knows no name for the key.
	by := slicesx.Map(e.Signers, func(s messages.Signer) string {
		return signers.Show(s.Fingerprint, cmp.Or(signers.AuthorOf(s.Fingerprint), s.Name))
	})
	result := ui.Plain(e.Result)
	if e.Outcome == messages.OutcomeFailed {
		result = ui.Red(e.Result)
	}
	when := dayAndTime(time.Unix(e.At, 0))
	return []ui.Styled{ui.Bold(strconv.FormatInt(e.Attempt, 10)), ui.Dim(when), ui.Plain(string(what)),
		ui.Plain(cmp.Or(strings.Join(by, ", "), "-")), result}
}

// logAbout returns the log's entries about a machine, newest first.
// It prints an error only as a note, because a history is still useful without these entries.
func logAbout(s *session.Session, f *session.Fleet, m member, start time.Time) []api.AuditEntry {
	log, err := auditLog(s, f, []member{m}, start)
	if err != nil {
		s.UI.Note("cannot read the fleet's log: %v", err)
		return nil
	}

	entries := slicesx.Filter(log.Entries, func(e api.AuditEntry) bool {
		return e.At >= start.Unix() && isAbout(e, m.ID)
	})
	for i := range entries {
		// Hide the command line of a run. It may contain secrets, which only the machine's own history masks.
		if e := &entries[i]; e.Did == fleet.ActionRun {
			e.What = ""
			e.Detail = ""
			e.Full = ""
		}
	}
	slices.Reverse(entries)
	return entries
}

// dayAndTime returns a local time such as "Tue 14:02". If the weekday would be ambiguous, it gives the date.
func dayAndTime(at time.Time) string {
	age := time.Since(at)
	// Allow up to an hour in the future, because the time comes from another machine's clock.
	isFuture := age <= -time.Hour
	weekdayIsUnique := age < 6*24*time.Hour // After six days, the weekday could already be today's.
	if !isFuture && weekdayIsUnique {
		return at.Format("Mon 15:04")
	}
	return at.Format("2006-01-02 15:04")
}
