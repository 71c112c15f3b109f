package files

// This file finds out whose content a listed path holds, so that taking it back undoes no other program's upgrade.

import (
	"bytes"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strconv"

	"pace-node/internal/files/disk"
	"pace-node/internal/files/ledger"
)

// maxEditedText is the size of the largest file that may be an edit of ours, in bytes.
const maxEditedText = 1 << 20

func (w *work) readPackages() disk.Packages {
	return w.Tree.ReadPackages(w.ctx, slices.Collect(maps.Keys(w.ledger.Records)))
}

// isPackaged reports whether an installed package has brought the file at a path of the ledger.
func (w *work) isPackaged(path string, found disk.PathState) bool {
	return found.SHA256 != "" && w.Tree.IsPackaged(w.ctx, w.packages(), path, found.Content)
}

// readLastGood returns the files of the last successful attempt. If they are unreadable, there are none.
func (w *work) readLastGood() Target {
	target, _ := Load(filepath.Join(w.Dir, strconv.FormatInt(w.lastGood, 10)))
	return target
}

// isRewritten reports whether root has put other content at a path, with nothing of what its entry had added.
// If that cannot be found out, the content counts as an edit.
func (w *work) isRewritten(path string, found disk.PathState) bool {
	record := w.ledger.Records[path]
	original := record.Original.Copy
	hasOnlyGood := record.Good != nil && len(record.Tried) == 0
	if !hasOnlyGood || original == nil || found.UserCanObstruct() {
		return false
	}
	if !record.IsEdited(found.Content) {
		return false
	}
	isComparable := func(c ledger.Content) bool { return c.Kind == ledger.File && c.Size <= maxEditedText }
	if !isComparable(found.Content) || !isComparable(record.Good.Content) {
		return true
	}

	good := *w
	good.target = w.lastGoodTarget()
	at := slices.IndexFunc(good.target.Wants, func(want ledger.Want) bool { return want.Path == path })
	if at < 0 {
		return false
	}

	var before, ours, now bytes.Buffer
	err := errors.Join(
		good.readSource(change{want: good.target.Wants[at], Content: record.Good.Content}, &ours),
		w.Tree.Read(w.ctx, path, found.Content, &now),
	)
	if isComparable(original.Content) {
		restore := change{Action: ledger.Restore, Record: record, Content: original.Content}
		err = errors.Join(err, w.readSource(restore, &before))
	}
	return err == nil && !ledger.KeepsAddedLine(before.Bytes(), ours.Bytes(), now.Bytes())
}

// readSource reads and verifies the new content of a change.
func (w *work) readSource(c change, to *bytes.Buffer) error {
	source, err := w.openSource(c)
	if err != nil {
		return err
	}
	defer source.Close()
	return disk.Copy(w.ctx, to, source, c.Content)
}
