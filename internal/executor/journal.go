package executor

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

// The journal is this machine's history of attempts and runs. A run is one command from "pacectl run".
// Attempts and runs take their numbers from one sequence.
// Each has a folder journalDir/NUMBER in Home.Dir, with entryFile and its output.
//
// Nothing fails because the journal cannot be written: a bundle or a run may be the way to repair the disk.
const (
	journalDir = "journal"
	entryFile  = "entry.json"
	// droppedFile, in journalDir, describes the newest entry that was removed to make room.
	droppedFile = "dropped.json"

	// maxJournal limits the journal, in bytes. The latest attempt and the newest entry may add to that.
	maxJournal = 64 << 20
	// MaxEntries limits the entries of the journal, apart from the latest attempt.
	MaxEntries = 1000
)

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
	e.Run = shorten(e.Run, maxName)
	e.Outcome = Outcome(shorten(string(e.Outcome), maxName))
	e.Result = shorten(e.Result, 2*maxError) // maxError limits one script's error, and a result has more text.
	e.Signers = slices.Clone(e.Signers[:min(len(e.Signers), maxSigners)])
	for i, signer := range e.Signers {
		e.Signers[i] = Signer{Fingerprint: shorten(signer.Fingerprint, maxName), Name: shorten(signer.Name, maxName)}
	}
	return e
}

// CleanWhat makes an Entry.What short and printable.
func CleanWhat(what string) string { return shorten(what, maxWhat) }

// shorten returns one line of at most size bytes. If it cuts the text, the line ends with "...".
func shorten(text string, size int) string {
	const mark = "..."
	text = signed.OneLine(text)
	if len(text) > size {
		return head(text, size-len(mark)) + mark
	}
	return text
}

// storedEntry is an Entry on disk.
type storedEntry struct {
	Entry
	Fleet string `json:"fleet"`
	RunID string `json:"run_id,omitempty"` // only for a run, whose result is in a file of its own (resultFile)

	IsDiff bool `json:"is_diff,omitempty"` // the run is from "pacectl diff"
}

func (a *applier) entryPath(number int64, name string) string {
	return filepath.Join(a.home.Dir, journalDir, strconv.FormatInt(number, 10), name)
}

// entryNumbers returns the numbers of the journal's folders, newest first.
func (a *applier) entryNumbers() (numbers []int64) {
	folders, _ := os.ReadDir(filepath.Join(a.home.Dir, journalDir))
	for _, folder := range folders {
		if number, err := strconv.ParseInt(folder.Name(), 10, 64); err == nil {
			numbers = append(numbers, number)
		}
	}
	slices.Sort(numbers)
	slices.Reverse(numbers)
	return numbers
}

// reserveEntry returns the next number. Creating its folder keeps a run and an attempt from sharing a number.
// The number is above latestAttempt, even if that attempt has no folder. If the folder cannot be created, as on a full
// disk, the number is still returned. Write or remove the entry next.
func (a *applier) reserveEntry(latestAttempt int64) int64 {
	_ = durable.MakeFolder(a.home.Dir) // Errors are ignored, because nothing may fail for the journal's sake.
	_ = durable.MakeFolder(filepath.Join(a.home.Dir, journalDir))

	highest := slices.Max(append(a.entryNumbers(), latestAttempt))
	for number := highest + 1; ; number++ {
		if err := os.Mkdir(a.entryPath(number, ""), 0o700); !errors.Is(err, fs.ErrExist) {
			return number
		}
	}
}

// removeEntry ignores errors, because the next makeRoomFor tries again.
func (a *applier) removeEntry(number int64) { _ = os.RemoveAll(a.entryPath(number, "")) }

// openEntry makes room for a new entry, and writes it.
func (a *applier) openEntry(entry storedEntry, latestAttempt int64) {
	a.makeRoomFor(entry, latestAttempt)
	a.writeEntry(entry)
}

// makeRoomFor removes the entries whose fleet is not the new entry's, and the oldest ones beyond the limits.
// The latest attempt stays, because its output explains the machine's state.
func (a *applier) makeRoomFor(entry storedEntry, latestAttempt int64) {
	var size int64
	for newerEntries, number := range a.entryNumbers() {
		size += a.entrySize(number)
		old, found := a.readEntry(number)

		beyondLimits := size > maxJournal || newerEntries >= MaxEntries
		mustStay := number == latestAttempt || number == entry.Attempt
		tooOld := beyondLimits && !mustStay
		ofOtherFleet := found && old.Fleet != entry.Fleet

		if tooOld && found && old.At > a.droppedUntil(old.Fleet) {
			_ = a.home.writeJSON(filepath.Join(journalDir, droppedFile), droppedEntry{Fleet: old.Fleet, At: old.At})
		}
		if tooOld || ofOtherFleet {
			a.removeEntry(number)
		}
	}
}

// droppedEntry is the content of droppedFile. With it, "pacectl history" can say that older entries are missing.
type droppedEntry struct {
	Fleet string `json:"fleet"`
	At    int64  `json:"at"`
}

// droppedUntil returns the Entry.At of the newest entry of a fleet that was removed to make room, or 0.
func (a *applier) droppedUntil(fleet string) int64 {
	var dropped droppedEntry
	data, _ := os.ReadFile(filepath.Join(a.home.Dir, journalDir, droppedFile))
	if err := json.Unmarshal(data, &dropped); err != nil || dropped.Fleet != fleet {
		return 0
	}
	return dropped.At
}

func (a *applier) entrySize(number int64) (size int64) {
	files, _ := os.ReadDir(a.entryPath(number, ""))
	for _, file := range files {
		if info, err := file.Info(); err == nil {
			size += info.Size()
		}
	}
	return size
}

func (a *applier) writeEntry(entry storedEntry) {
	entry.Entry = entry.Clean()
	name := filepath.Join(journalDir, strconv.FormatInt(entry.Attempt, 10), entryFile)
	if err := a.home.writeJSON(name, entry); err != nil {
		a.Log.Warn("Cannot add to this machine's history", "error", err)
	}
}

// writePlaceholder writes the entry of an attempt that starts. It does not wait for the disk, because the state has
// that entry too, and is saved next.
func (a *applier) writePlaceholder(entry storedEntry) {
	entry.Entry = entry.Clean()
	data, _ := json.Marshal(entry)
	if err := os.WriteFile(a.entryPath(entry.Attempt, entryFile), data, 0o600); err != nil {
		a.Log.Warn("Cannot add to this machine's history", "error", err)
	}
}

func (a *applier) readEntry(number int64) (entry storedEntry, found bool) {
	data, err := os.ReadFile(a.entryPath(number, entryFile))
	if err != nil {
		return entry, false
	}
	if err := json.Unmarshal(data, &entry); err != nil {
		return entry, false
	}
	return entry, entry.Attempt == number
}

// findEntry returns an entry of a fleet. s is this machine's saved state. The latest attempt's entry comes from s,
// and not from the journal, so that the history agrees with the status even after a crash.
func (a *applier) findEntry(s state, fleet string, number int64) (storedEntry, bool) {
	entry, found := s.latestEntry()
	if !found || entry.Attempt != number {
		entry, found = a.readEntry(number)
	}
	return entry, found && entry.Fleet == fleet
}

// listEntries returns as many entries as fit into one answer (a Chunk), newest first.
// To get the next page, the caller sets query.Attempt to the lowest number that it has.
func (a *applier) listEntries(s state, query OutputQuery) (entries []Entry) {
	size := 0
	for _, number := range a.entryNumbers() {
		if query.Attempt != 0 && number >= query.Attempt {
			continue
		}
		stored, found := a.findEntry(s, query.Fleet, number)
		if !found || stored.At < query.Since {
			continue
		}

		if stored.RunID != "" {
			stored.Outcome, stored.Result = describeRun(a.resultOf(stored))
		}
		if stored.IsDiff && stored.Outcome == OutcomeSucceeded {
			stored.Result = "compared; nothing was changed"
		}
		entry := stored.Clean()
		encoded, _ := json.Marshal(entry)
		size += len(encoded)
		if size > maxChunk {
			break
		}
		entries = append(entries, entry)
	}
	return entries
}
