package checkout

// This file protects the users of the examples kernel and upgrade of commit 1a19f71e9, when each attempt had a new
// folder. Their apply leaves a note beside itself for the undo of the same attempt. With an earlier attempt's note,
// undo would remove the running kernel, or restore an old pace-node.

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"pace-node/internal/system/durable"
)

// notesDeletedFile, in the folder of an attempt, says that a note in the lasting folder is that attempt's own.
const notesDeletedFile = "notes-deleted"

// noteOf has the note of each of those scripts, by the script's SHA-256.
var noteOf = map[string]string{
	"8b8bf919157d40ea96f194b8f39e8d5b933fc4a9d2c08e3e9d36e8fa3eb27b8f": "added",        // kernel/apply
	"7acf0ba2e9a936fd575481dc517add1ef711bcc3f1430632cd7ec9a2f98b39ac": "added",        // kernel/undo
	"6f8e62efefa79827d1776adb1be62a5892c2dd90d9860510ff1e63c8d777c8d0": "previous.tar", // upgrade/apply
	"4fba7f6c572a3a514d7e0fdc6fcf77201a4a5f239d3ecf9107450ef2b440d821": "previous.tar", // upgrade/undo
}

// DeleteEarlierNotes deletes the note beside each of those scripts in b. It does that only once for an attempt.
func (f Folder) DeleteEarlierNotes(b Bundle) error {
	mark := filepath.Join(f.attemptDir(b.Attempt), notesDeletedFile)
	if !f.HasList(b.Attempt) || exists(mark) {
		return nil
	}
	pushed, err := f.sourceOf(b)
	if err != nil {
		return err
	}

	hasNotes := false
	for name, e := range pushed.list {
		note := path.Join(path.Dir(name), noteOf[e.Sum])
		if noteOf[e.Sum] == "" || pushed.list.has(note) {
			continue
		}
		hasNotes = true
		if err := f.deleteNote(note); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if !hasNotes {
		return nil
	}
	return durable.WriteFileAtomic(mark, nil, 0o600, nil)
}

func (f Folder) deleteNote(name string) error {
	root, err := os.OpenRoot(f.Path())
	if err != nil {
		return err
	}
	defer root.Close()
	if err := root.Remove(name); err != nil {
		return err
	}
	return durable.SyncFolder(filepath.Join(f.Path(), path.Dir(name)))
}
