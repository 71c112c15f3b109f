package run

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"

	"pace-node/internal/executor/journal"
	"pace-node/internal/executor/secrets"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
	"pace-node/internal/util/display"
	"pace-node/internal/util/redact"
)

// This file has a command's entry in the journal, and its result.

// resultFile is in the command's folder of the journal.
const resultFile = "result.json"

// resultFormat is the format of resultFile.
const resultFormat durable.Format = 1

// describeCommand returns the entry of a run that starts now.
// The entry shows the command line, with private keys and the values of this machine's secrets masked.
func (s *Service) describeCommand(number int64, c signed.Command, signer string) journal.StoredEntry {
	held := secrets.Masks(s.home)
	words := make([]string, len(c.Argv))
	for i, word := range c.Argv {
		withoutPrivateKeys := redact.Keys(word)
		words[i] = string(redact.MaskFrom([]byte(withoutPrivateKeys), 0, held))

		hasOddCharacters := signed.OneLine(word) != word // such as a tab or a line break
		needsQuotes := word == "" || hasOddCharacters || strings.ContainsAny(word, ` "`)
		if needsQuotes {
			words[i] = display.InQuotes(words[i])
		}
	}

	what := "run: " + strings.Join(words, " ")
	if c.Diff {
		what = fmt.Sprintf("diff with the folder %.12s", c.Folder.SHA256)
	}

	return journal.StoredEntry{Fleet: c.Fleet, RunID: c.ID, IsDiff: c.Diff, Entry: messages.Entry{
		Attempt: number, At: time.Now().Unix(), What: what,
		Signers: s.cfg.Journal.NameSigners(signer), Run: c.Digest(signer),
	}}
}

// ResultOf returns how far a run is.
func (s *Service) ResultOf(entry journal.StoredEntry) messages.RunResult {
	s.mu.Lock()
	started := s.byID[entry.RunID]
	s.mu.Unlock()
	if started == nil {
		return s.savedResult(entry.Attempt, entry.RunID)
	}

	select {
	case <-started.ended:
		return started.result
	default:
		return messages.RunResult{State: messages.RunRunning}
	}
}

// storedResult is a Result on disk.
type storedResult struct {
	messages.RunResult
	ID   string `json:"id"`   // numbers start again if somebody deletes the journal
	Boot string `json:"boot"` // in which the command ran
}

// saveResult does not wait for the disk. After a power cut, a missing or partial file reads as Lost.
func (s *Service) saveResult(number int64, id string, result messages.RunResult) error {
	data, err := json.Marshal(storedResult{RunResult: result, ID: id, Boot: s.cfg.Power.BootID()})
	if err != nil {
		return err
	}
	if err := os.MkdirAll(s.cfg.Journal.Path(number, ""), 0o700); err != nil {
		return err
	}
	return os.WriteFile(s.cfg.Journal.Path(number, resultFile), data, 0o600)
}

// savedResult returns the result of a command that does not run now.
func (s *Service) savedResult(number int64, id string) messages.RunResult {
	var saved storedResult
	if err := durable.ReadJSON(s.cfg.Journal.Path(number, resultFile), resultFormat, &saved); err != nil {
		return messages.RunResult{State: messages.RunLost, Reason: "cannot read its result: " + err.Error()}
	}
	if saved.ID != id { // The file is missing, or belongs to an earlier command.
		return messages.RunResult{State: messages.RunLost, Reason: interrupted, Output: []byte(s.folderNotice(id))}
	}

	// The shutdown is over once the machine has booted again.
	saved.ShuttingDown = saved.ShuttingDown && saved.Boot == s.cfg.Power.BootID()
	return saved.RunResult
}
