package journal

import (
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"pace-node/internal/format/messages"
	"pace-node/internal/system/durable"
)

// checkFile, in the folder of a log, holds a storedCheck. The root unit exits between two checks, so memory won't do.
const checkFile = "check.json"

// checkFormat is the format of checkFile.
const checkFormat durable.Format = 1

type storedCheck struct {
	Passed bool      `json:"passed"`
	At     time.Time `json:"at"`
}

// NoteCheck records that check has just ended. It does not wait for the disk, and ignores errors.
// The result is only shown to people.
func (l Log) NoteCheck(passed bool) {
	encoded, _ := json.Marshal(storedCheck{Passed: passed, At: time.Now()})
	_ = os.WriteFile(filepath.Join(l.dir, checkFile), encoded, 0o600)
}

// LastCheck returns what NoteCheck has recorded last, or nil.
func (l Log) LastCheck() *messages.CheckResult {
	var stored storedCheck
	encoded, err := os.ReadFile(filepath.Join(l.dir, checkFile))
	if err != nil || durable.DecodeJSON(encoded, checkFormat, &stored) != nil {
		return nil
	}
	return &messages.CheckResult{Passed: stored.Passed, AgeMS: max(time.Since(stored.At).Milliseconds(), 0)}
}
