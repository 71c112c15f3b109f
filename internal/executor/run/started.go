package run

import (
	"path/filepath"
	"slices"
	"time"

	"pace-node/internal/executor/secrets"
	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

const (
	// startedFile, in Home.Dir, holds the startedList.
	startedFile = "commands.json"
	// startedMemory is how long that list has a command.
	startedMemory = 24 * time.Hour
)

// startedFormat is the format of startedFile.
const startedFormat durable.Format = 1

// startedList lists the commands that have started. It is saved before each start, so nothing runs twice.
type startedList struct {
	Started []startedCommand `json:"started"` // oldest first
	// Forgotten is the latest Began of all dropped entries. A command that began at or before that time may have run
	// already, so it is refused, whatever the clock says.
	Forgotten int64 `json:"forgotten"`
	// Secrets has the highest version (serial) of each secret that a command got. Later commands refuse older values.
	Secrets secrets.Serials `json:"secrets,omitempty"`
}

type startedCommand struct {
	ID     string `json:"id"`
	Began  int64  `json:"began"`  // when the command was first signed, in Unix seconds
	Number int64  `json:"number"` // in the journal
}

func (l *startedList) index(id string) int {
	return slices.IndexFunc(l.Started, func(entry startedCommand) bool { return entry.ID == id })
}

// add records that a command starts, and drops the entries that are older than startedMemory.
func (l *startedList) add(c signed.Command, number int64, now time.Time) {
	l.Started = slices.DeleteFunc(l.Started, func(entry startedCommand) bool {
		isOld := entry.Began < now.Add(-startedMemory).Unix()
		if isOld {
			l.Forgotten = max(l.Forgotten, entry.Began)
		}
		return isOld
	})
	l.Started = append(l.Started, startedCommand{ID: c.ID, Began: c.Began, Number: number})
}

func (s *Service) readStarted() (l startedList, err error) {
	path := filepath.Join(s.home.Dir, startedFile)
	if err := durable.ReadJSON(path, startedFormat, &l); err != nil {
		return startedList{}, durable.CannotRead(path, err, "to forget earlier runs, delete it")
	}
	return l, nil
}
