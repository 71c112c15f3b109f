package executor

import (
	"cmp"
	"encoding/json"

	"pace-node/internal/executor/journal"
	"pace-node/internal/executor/run"
)

// This file reads the journal for "pacectl history" and "pacectl output". It adds what only the running process knows.

// OutputQuery asks for the next Chunk of the journal: what an attempt's scripts or a run have printed.
type OutputQuery struct {
	Fleet   string           `json:"fleet"`   // attempts for other fleets are not shown
	Attempt int64            `json:"attempt"` // a journal.Entry's number; 0 is the last attempt
	From    journal.Position `json:"from"`
	// Tail asks only for the last 4 KiB that the latest attempt's scripts have printed.
	// If only the periodic check fails, it asks for the output of that check. The Chunk has only Text and Check.
	Tail bool `json:"tail,omitempty"`
	// List asks for the entries below Attempt, or for the newest if that is 0. The Chunk then has only Entries.
	List  bool  `json:"list,omitempty"`
	Since int64 `json:"since,omitempty"` // with List: the earliest Entry.At
}

// Chunk is a piece of an attempt's log, from one script. Private keys were removed, but control characters were not.
type Chunk struct {
	Attempt int64  `json:"attempt"` // 0 if there is no such attempt, or its log is gone
	What    string `json:"what"`    // from its Entry
	Phase   Phase  `json:"phase"`   // how far the attempt or run is; Idle for an earlier attempt or a finished run

	Step journal.Step     `json:"step"` // empty if there is nothing new
	Cut  int64            `json:"cut"`  // how many bytes are missing before Text
	Text []byte           `json:"text"`
	Next journal.Position `json:"next"` // where Text ends
	End  journal.Position `json:"end"`  // where the log ends for now

	Check *journal.CheckResult `json:"check,omitempty"` // nil unless check has run since the last attempt began

	Entries []journal.Entry `json:"entries,omitempty"` // newest first; there are no more once it is empty
	// DroppedUntil comes with Entries. It is the Entry.At of the newest entry that was removed to make room, or 0.
	DroppedUntil int64 `json:"dropped_until,omitempty"`
}

// output answers a query with a list of entries, the end of the latest output, or the next piece of a log.
func (a *applier) output(query OutputQuery) (Chunk, error) {
	// The phase is read first. So if the attempt has ended, the log is complete.
	s, _, err := a.current()
	switch {
	case query.List: // A damaged state must not hide the runs that try to repair it.
		return Chunk{Entries: a.listEntries(s, query), DroppedUntil: a.journal.DroppedUntil(query.Fleet)}, nil
	case err != nil && query.Attempt == 0: // Only the state knows which attempt is the last one.
		return Chunk{}, err
	case query.Tail && s.Status.Fleet == query.Fleet: // Never show the status of an attempt for another fleet.
		return Chunk{Text: []byte(a.outputTail(s.Status)), Check: a.journal.LogOf(s.Status.Attempt).LastCheck()}, nil
	}

	// Find the entry, and how far its attempt or run is.
	entry, found := a.findEntry(s, query.Fleet, cmp.Or(query.Attempt, s.Status.Attempt))
	if !found {
		return Chunk{}, nil
	}
	phase := Idle
	if entry.RunID != "" {
		phase = a.phaseOfRun(entry)
	} else if entry.Attempt == s.Entry.Attempt {
		phase = s.Status.Phase
	}

	piece, err := a.journal.LogOf(entry.Attempt).Read(query.From, phase.Running())
	if err != nil {
		return Chunk{}, err
	}
	return Chunk{
		Attempt: entry.Attempt, What: entry.What, Phase: phase,
		Step: piece.Step, Cut: piece.Cut, Text: piece.Text, Next: piece.Next, End: piece.End,
	}, nil
}

// findEntry returns an entry of a fleet. s is this machine's saved state. The latest attempt's entry comes from s,
// and not from the journal, so that the history agrees with the status even after a crash.
func (a *applier) findEntry(s state, fleet string, number int64) (journal.StoredEntry, bool) {
	entry, found := s.latestEntry()
	if !found || entry.Attempt != number {
		entry, found = a.journal.Read(number)
	}
	return entry, found && entry.Fleet == fleet
}

// listEntries returns as many entries as fit into one answer (a Chunk), newest first.
// To get the next page, the caller sets query.Attempt to the lowest number that it has.
func (a *applier) listEntries(s state, query OutputQuery) (entries []journal.Entry) {
	size := 0
	for _, number := range a.journal.Numbers() {
		if query.Attempt != 0 && number >= query.Attempt {
			continue
		}
		stored, found := a.findEntry(s, query.Fleet, number)
		if !found || stored.At < query.Since {
			continue
		}

		if stored.RunID != "" {
			stored.Outcome, stored.Result = a.runs.ResultOf(stored).Outcome()
		}
		if stored.IsDiff && stored.Outcome == journal.OutcomeSucceeded {
			stored.Result = "compared; nothing was changed"
		}
		entry := stored.Clean()
		encoded, _ := json.Marshal(entry)
		size += len(encoded)
		if size > journal.MaxPiece {
			break
		}
		entries = append(entries, entry)
	}
	return entries
}

// phaseOfRun returns the phase that is sent with a run's output, in Chunk.Phase. Idle means that the run has a result.
func (a *applier) phaseOfRun(entry journal.StoredEntry) Phase {
	switch a.runs.ResultOf(entry).State {
	case run.Running:
		return Executing
	case run.Lost:
		return Interrupted
	default:
		return Idle
	}
}

// outputTail returns the end of the output that explains a status.
// If only the periodic check fails, it returns that check's output.
func (a *applier) outputTail(status Status) string {
	onlyCheckFails := status.Unhealthy != "" && (status.Phase == Applied || status.Phase == Deferred)
	if !onlyCheckFails {
		return status.Output
	}

	if text, found := a.journal.LogOf(status.Attempt).Tail(journal.StepLatestCheck); found {
		return "--- the latest check ---\n" + text
	}
	return status.Output
}
