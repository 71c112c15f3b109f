package messages

import (
	"cmp"
	"slices"

	"pace-node/internal/format/clip"
	"pace-node/internal/format/signed"
)

// MaxEntries limits the entries of the journal, apart from the latest attempt.
const MaxEntries = 1000

// OutputQuery asks for the next Chunk of the journal: what an attempt's scripts or a run have printed.
type OutputQuery struct {
	Fleet   string   `json:"fleet"`   // attempts for other fleets are not shown
	Attempt int64    `json:"attempt"` // a Entry's number; 0 is the last attempt
	From    Position `json:"from"`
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

	Step Step     `json:"step"` // empty if there is nothing new
	Cut  int64    `json:"cut"`  // how many bytes are missing before Text
	Text []byte   `json:"text"`
	Next Position `json:"next"` // where Text ends
	End  Position `json:"end"`  // where the log ends for now

	Check *CheckResult `json:"check,omitempty"` // nil unless check has run since the last attempt began
	// SetAside comes with the end of the output. It names all data that the machine has kept from bundles' folders.
	SetAside string `json:"set_aside,omitempty"`

	Entries []Entry `json:"entries,omitempty"` // newest first; there are no more once it is empty
	// DroppedUntil comes with Entries. It is the Entry.At of the newest entry that was removed to make room, or 0.
	DroppedUntil int64 `json:"dropped_until,omitempty"`
}

// CheckResult is how a machine's check script has ended last.
type CheckResult struct {
	Passed bool  `json:"passed"`
	AgeMS  int64 `json:"age_ms"`
}

// Limits of an Entry.
const (
	maxWhat    = 300 // bytes
	maxSigners = 8
	maxName    = 64 // bytes, of a signer's name or fingerprint, of an Outcome, and of Entry.Run
)

// Entry describes one attempt or run.
type Entry struct {
	Attempt int64    `json:"attempt"`        // its number, also for a run; see "pacectl output --attempt"
	At      int64    `json:"at"`             // when it began, in Unix seconds on the machine's clock
	What    string   `json:"what"`           // its causes, such as "push #43: close port 23" or "run: uptime"
	Push    int      `json:"push,omitempty"` // whose bundle it used; absent for a run
	Signers []Signer `json:"signers,omitempty"`
	Outcome Outcome  `json:"outcome"` // "running", "succeeded", "failed", "deferred" or "unknown"
	Result  string   `json:"result"`  // such as "applied in 41s, rebooted" or "exit status 0"
	// Run is only set for a run. The run's entry in the fleet's log has the same value.
	Run string `json:"run,omitempty"`
}

// Signer is a key that has signed a cause of an Entry.
type Signer struct {
	Fingerprint string `json:"fingerprint"`
	Name        string `json:"name,omitempty"` // the key's comment on that machine
}

// Outcome says how an attempt or run has ended.
type Outcome string

// The outcomes.
const (
	OutcomeRunning   Outcome = "running"
	OutcomeSucceeded Outcome = "succeeded"
	OutcomeFailed    Outcome = "failed"
	OutcomeDeferred  Outcome = "deferred" // the ready script said "not now", or the attempt waits for a reboot
	OutcomeUnknown   Outcome = "unknown"
)

// Clean returns e with short, printable texts. Also use it on entries from another machine, because that may be hacked.
func (e Entry) Clean() Entry {
	e.What = CleanWhat(e.What)
	e.Run = clip.Line(e.Run, maxName)
	e.Outcome = Outcome(clip.Line(string(e.Outcome), maxName))
	e.Result = clip.Line(e.Result, 2*clip.MaxError) // A result has more text than one script's error.
	e.Signers = slices.Clone(e.Signers[:min(len(e.Signers), maxSigners)])
	for i, signer := range e.Signers {
		e.Signers[i].Fingerprint = clip.Line(signer.Fingerprint, maxName)
		e.Signers[i].Name = clip.Line(signer.Name, maxName)
	}
	return e
}

// CleanWhat makes an Entry.What short and printable.
func CleanWhat(what string) string { return clip.Line(what, maxWhat) }

// Step says which script has printed a section of a log.
type Step string

// The steps of an attempt.
const (
	StepFacts         Step = signed.FactsScript // only the latest is kept
	StepReady         Step = signed.ReadyScript // only the latest is kept
	StepApply         Step = signed.ApplyScript
	StepFiles         Step = "files"            // placing the listed files
	StepThen          Step = "then"             // a command of the list
	StepPreviousFiles Step = "previous-files"   // putting the files back, during a revert
	StepCheck         Step = signed.CheckScript // only the latest try is kept
	StepUndo          Step = signed.UndoScript
	StepPreviousApply Step = "previous-apply" // the previous bundle's apply, during a revert
	StepLatestCheck   Step = "latest-check"   // the periodic check after the attempt; only the latest is kept

	StepPreviousBeforeFiles Step = "previous-before-files" // the previous bundle's before-files, during a revert

	StepRun Step = "run" // the only step of a run
)

// Position is a place in a log. The zero value is its start.
type Position struct {
	Section int64 `json:"section"` // counts from 1
	Offset  int64 `json:"offset"`  // in bytes, including those that were cut
}

// Compare returns a negative number if p comes before other, and a positive one if it comes after.
func (p Position) Compare(other Position) int {
	return cmp.Or(cmp.Compare(p.Section, other.Section), cmp.Compare(p.Offset, other.Offset))
}
