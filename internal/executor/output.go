package executor

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"unicode/utf8"

	"pace-node/internal/format/signed"
	"pace-node/internal/system/process"
)

// This file records what scripts and commands print, and reads it back for "pacectl output".
//
// The journal has a numbered entry for each attempt and for each run of "pacectl run".
// Each entry has a log. A log has one section for each start of a script, and a section is stored in files called
// segments. See log.go.

// maxChunk is the most bytes in a Chunk. In base64, it must fit into the answer to the leader's order.
const maxChunk = 44 << 10

// OutputQuery asks for the next Chunk of the journal: what an attempt's scripts or a run have printed.
type OutputQuery struct {
	Fleet   string   `json:"fleet"`   // attempts for other fleets are not shown
	Attempt int64    `json:"attempt"` // an Entry's number; 0 is the last attempt
	From    Position `json:"from"`
	// Tail asks only for the last 4 KiB that the latest attempt's scripts have printed.
	// If only the periodic check fails, it asks for the output of that check. The Chunk then has only Text.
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

	Entries []Entry `json:"entries,omitempty"` // newest first; there are no more once it is empty
	// DroppedUntil comes with Entries. It is the Entry.At of the newest entry that was removed to make room, or 0.
	DroppedUntil int64 `json:"dropped_until,omitempty"`
}

// output answers a query with a list of entries, the end of the latest output, or the next piece of a log.
func (a *applier) output(query OutputQuery) (Chunk, error) {
	// The phase is read first. So if the attempt has ended, the log is complete.
	s, _, err := a.current()
	switch {
	case query.List: // A damaged state must not hide the runs that try to repair it.
		return Chunk{Entries: a.listEntries(s, query), DroppedUntil: a.droppedUntil(query.Fleet)}, nil
	case err != nil && query.Attempt == 0: // Only the state knows which attempt is the last one.
		return Chunk{}, err
	case query.Tail && s.Status.Fleet == query.Fleet: // Never show the status of an attempt for another fleet.
		return Chunk{Text: []byte(a.outputTail(s.Status))}, nil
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

	// If a script prints fast, a segment may be deleted between listing and reading it. So try again.
	const tries = 10
	for try := 1; ; try++ {
		chunk, err := a.logOf(entry.Attempt).read(query.From, phase)
		chunk.What = entry.What
		if !errors.Is(err, fs.ErrNotExist) || try == tries {
			return chunk, err
		}
	}
}

// outputTail returns the end of the output that explains a status.
// If only the periodic check fails, it returns that check's output.
func (a *applier) outputTail(status Status) string {
	onlyCheckFails := status.Unhealthy != "" && (status.Phase == Applied || status.Phase == Deferred)
	if !onlyCheckFails {
		return status.Output
	}

	log := a.logOf(status.Attempt)
	for _, s := range slices.Backward(log.segments()) {
		if s.step != StepLatestCheck {
			continue
		}
		if text, err := log.readSegment(s, max(s.start.Offset, s.end().Offset-maxOutput)); err == nil {
			return "--- the latest check ---\n" + tail(string(text), maxOutput)
		}
	}
	return status.Output
}

// read returns the chunk that follows a position.
func (l attemptLog) read(from Position, phase Phase) (Chunk, error) {
	chunk := Chunk{Attempt: l.attempt, Phase: phase, Next: from, End: from}
	all := l.segments()
	found := slices.IndexFunc(all, func(seg segment) bool { return seg.end().Compare(from) > 0 })
	if found < 0 {
		return chunk, nil
	}

	next := all[found]
	if next.start.Section != from.Section { // The section of from has ended, so continue at the start of the next one.
		from = Position{Section: next.start.Section}
	}
	offset := max(from.Offset, next.start.Offset)
	text, err := l.readSegment(next, offset)
	if err != nil {
		return Chunk{}, fmt.Errorf("cannot read the output: %w", err)
	}

	// If more text follows, or may still be printed, don't end the chunk in the middle of a character.
	chunk.End = all[len(all)-1].end()
	reachesEnd := offset+int64(len(text)) == next.end().Offset
	growing := phase.Running() && found == len(all)-1
	if !reachesEnd || growing {
		text = wholeCharacters(text)
	}

	chunk.Step = next.step
	chunk.Cut = offset - max(from.Offset, 0) // The offset comes from the query, so it could be negative.
	chunk.Text = text
	chunk.Next = Position{Section: next.start.Section, Offset: offset + int64(len(text))}
	if reachesEnd && growing { // Only an incomplete character may remain, which the caller cannot read yet.
		chunk.End = chunk.Next
	}
	return chunk, nil
}

func (l attemptLog) readSegment(s segment, offset int64) ([]byte, error) {
	file, err := os.Open(l.path(s))
	if err != nil {
		return nil, err
	}
	defer file.Close()

	size := min(s.end().Offset-offset, maxChunk)
	return io.ReadAll(io.NewSectionReader(file, offset-s.start.Offset, size))
}

// wholeCharacters leaves out the first bytes of a character, or of a Windows line ending, whose rest is still to come.
func wholeCharacters(text []byte) []byte {
	for start := len(text) - 1; start >= max(len(text)-utf8.UTFMax, 0); start-- {
		if utf8.RuneStart(text[start]) && !utf8.FullRune(text[start:]) {
			return text[:start]
		}
	}
	return bytes.TrimSuffix(text, []byte("\r"))
}

// recorder takes what one script prints. It writes the log, and keeps the end for the Status.
type recorder struct {
	// The Redactor removes private keys, and then masker hides the values of secrets. In the other order, masker could
	// hide a key's first line, and the Redactor would not recognize the rest.
	process.Redactor
	masker  *process.Masker
	section *sectionWriter
	end     endWriter
}

// record starts recording a script of b, in the log of the last attempt.
func (a *applier) record(b *unpacked, name string) *recorder {
	s, _, _ := a.current() // Scripts run only after the state was loaded.

	step := Step(name)
	switch {
	case name == signed.ApplyScript && b.Attempt != s.Status.Attempt: // A revert runs an earlier attempt's bundle.
		step = StepPreviousApply
	case name == signed.BeforeFilesScript && b.Attempt != s.Status.Attempt:
		step = StepPreviousBeforeFiles
	case name == signed.CheckScript && !s.Status.Phase.Running(): // This is the periodic check, between attempts.
		step = StepLatestCheck
	}

	log := a.logOf(s.Status.Attempt)
	if a.isPending(b, name) { // The script has kept running while this process restarted.
		return newRecorder(log.resume(step), a.home.HeldSecrets())
	}
	return newRecorder(log.open(step), a.home.HeldSecrets())
}

func newRecorder(section *sectionWriter, secrets [][]byte) *recorder {
	r := &recorder{section: section}
	r.masker = process.NewMasker(io.MultiWriter(section, &r.end), secrets)
	r.To = r.masker
	return r
}

// Flush ends the output.
func (r *recorder) Flush() {
	r.Redactor.Flush()
	r.masker.Flush()
}

// commandRecorder takes what one signed command prints. It writes the log, and for a split order also the file of the
// standard output.
type commandRecorder struct {
	secrets [][]byte
	section *sectionWriter

	// Each pipe has a recorder of its own. Otherwise a line on one pipe could split a secret on the other.
	main   *recorder     // takes standard error, and also standard output unless the order splits them
	stdout *recorder     // takes standard output if the order splits them
	file   *stdoutWriter // nil unless the order splits them

	// The caller sets these before it calls close.
	notices    string // lines of our own, for the end of the log
	unfinished bool   // a background process still had the output open
}

// recordCommand starts recording the command with this number in the journal.
func (a *applier) recordCommand(number int64, order CommandOrder) *commandRecorder {
	secrets := a.home.HeldSecrets()
	section := a.logOf(number).open(StepRun) // A command never outlives the process that started it.

	r := &commandRecorder{
		secrets: secrets, section: section, main: newRecorder(section, secrets), stdout: newRecorder(section, secrets),
	}
	if order.Split {
		r.file = a.createStdout(order.ID, secrets)
	}
	return r
}

// attach makes a command print to r.
func (r *commandRecorder) attach(command *process.Command) {
	command.Log = r.main
	if r.file == nil {
		command.MergeOutput = true
	} else {
		command.StdoutLog = io.MultiWriter(r.file, r.stdout)
	}
}

// close ends the log. failure says why the command has not succeeded, or is "".
func (r *commandRecorder) close(failure string) StdoutSummary {
	r.stdout.Flush()
	r.main.Flush()
	r.section.endLine()

	fmt.Fprint(r.main, r.notices)
	r.main.Flush()
	if failure != "" {
		r.section.finish(errors.New(failure))
	}
	r.section.close()

	if r.file == nil {
		return StdoutSummary{}
	}
	summary := r.file.close()
	summary.Unfinished = r.unfinished
	return summary
}

// endWith appends output to the log, and makes it the only text in r.end, which is what runScript returns.
// That way, the result of the facts script is its standard output alone.
func (r *recorder) endWith(output []byte) {
	r.Flush()
	r.end = endWriter{}
	_, _ = r.Write(output)
}

// isPending reports whether this script of b still runs, or has a result that nobody has collected.
// A script survives a restart of this process, so an earlier process may have started it.
func (a *applier) isPending(b *unpacked, name string) bool {
	return a.slot().Pending() == a.scriptPath(b, name)
}

// endWriter keeps the last maxOutput bytes.
type endWriter struct{ data []byte }

func (w *endWriter) Write(p []byte) (int, error) {
	w.data = append(w.data, p[max(len(p)-maxOutput, 0):]...)
	w.data = w.data[max(len(w.data)-maxOutput, 0):]
	return len(p), nil
}
