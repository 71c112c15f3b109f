package executor

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"pace-node/internal/executor/trust"
	"pace-node/internal/format/clip"
	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

const (
	// factsTimeout limits the facts script, because no attempt starts while it runs.
	factsTimeout = 30 * time.Second
	// maxFactsStdout is the most bytes that the script may print to standard output before it is killed.
	maxFactsStdout = 64 << 10
	// factsFile, in Home.Dir, has the last good output. Its modification time is that of the last success.
	factsFile = "last-facts.json"
)

// FactsResult is the result of a bundle's optional script "facts".
// If the script fails, Output is from its last success, so that selectors with these facts still match the machine.
type FactsResult struct {
	Output    string    `json:"output,omitempty"`   // stdout, with secrets masked
	Succeeded time.Time `json:"succeeded,omitzero"` // when the script printed Output
	Error     string    `json:"error,omitempty"`
}

// factsFormat is the format of factsFile.
const factsFormat durable.Format = 1

// savedFacts is the content of factsFile.
type savedFacts struct {
	Fleet  string `json:"fleet"`
	Output string `json:"output"`
}

// facts runs the facts script. While an attempt runs, it only returns the last good output.
// It returns ErrBusy if another call holds a.betweenAttempts, for example to start an attempt or to run check.
func (a *applier) facts() (FactsResult, error) {
	if !a.betweenAttempts.TryLock() {
		return FactsResult{}, ErrBusy
	}
	defer a.betweenAttempts.Unlock()

	s, err := a.store.current()
	if err != nil || !s.hasFacts() {
		return FactsResult{}, err
	}
	last := a.lastFacts(s.Status.Fleet)
	if s.Status.Phase.Running() {
		return last, nil
	}

	output, err := a.runner.runScript(s.LastGood, signed.FactsScript)
	switch {
	case errors.Is(err, trust.ErrNotSelected): // The machine's labels have changed, and the bundle is no longer for it.
		a.forgetFacts()
		return FactsResult{}, nil
	case err != nil:
		last.Error = clip.Error(err.Error())
		return last, a.ctx.Err() // A failed script is a result. The call itself fails only if this process is stopping.
	case len(output) > clip.MaxOutput/2:
		// runScript returns at most the last clip.MaxOutput bytes, and half a line could be a wrong fact.
		// So accept only an output that is well below that limit.
		last.Error = "facts printed more than 2 KiB"
		return last, nil
	}

	now := time.Now()
	isSaved := output == last.Output // Spare the disk if nothing has changed.
	if !isSaved {
		// If saving fails, a later failure of the script shows older values, with their true age.
		err := a.home.WriteJSON(factsFile, savedFacts{Fleet: s.Status.Fleet, Output: output})
		isSaved = err == nil
	}
	if isSaved { // The file's modification time records this success.
		_ = os.Chtimes(a.factsPath(), now, now)
	}
	return FactsResult{Output: output, Succeeded: now}, nil
}

func (a *applier) factsPath() string { return filepath.Join(a.home.Dir, factsFile) }

// lastFacts returns the last good result in this fleet, or an empty one.
func (a *applier) lastFacts(fleet string) FactsResult {
	var saved savedFacts
	if err := durable.ReadJSON(a.factsPath(), factsFormat, &saved); err != nil || saved.Fleet != fleet {
		return FactsResult{}
	}
	info, err := os.Stat(a.factsPath())
	if err != nil {
		return FactsResult{}
	}
	return FactsResult{Output: saved.Output, Succeeded: info.ModTime()}
}

// forgetFacts deletes the last good output. Otherwise it would show again when a later bundle's facts script fails.
func (a *applier) forgetFacts() {
	_ = os.Remove(a.factsPath()) // It may not exist.
}

// hasFacts reports whether the last bundle that succeeded in this fleet has a facts script.
func (s *state) hasFacts() bool {
	good := s.LastGood
	return good != nil && good.Fleet == s.Status.Fleet && good.has(signed.FactsScript)
}
