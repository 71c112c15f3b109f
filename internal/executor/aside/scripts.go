package aside

// The file system does not say who has changed a file. So this file compares a bundle's folder before and after each
// script. A service may write meanwhile, so a script that runs again gets credit only for what it is known to write.
// An entry that has changed between two scripts is data, whatever a later script does to it.

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"

	"pace-node/internal/executor/workdir"
	"pace-node/internal/format/signed"
)

// NoteUnpacked records that the bundle folder of an attempt has only what its push has brought.
func (k *Keeper) NoteUnpacked(attempt int64) {
	r := k.load(attempt)
	r.Built = time.Now()
	for top, e := range k.scan(attempt, everyEntry) {
		r.note(top, e)
		for _, f := range e.files {
			if f.isUntouchedLarge {
				continue
			}
			if mark, err := f.readMark(); err == nil {
				r.Pushed = append(r.Pushed, f.contentMark(), mark)
			}
		}
	}
	slices.Sort(r.Pushed)
	k.save(attempt, r)
}

// NoteBuilt records that the whole bundle folder of an attempt is the work of its push and its scripts.
// Call it after the attempt's own before-files and apply.
func (k *Keeper) NoteBuilt(attempt int64) {
	r := k.load(attempt)
	r.Built = time.Now()
	before := maps.Clone(r.Files)
	for top, e := range k.scan(attempt, everyEntry) {
		r.note(top, e)
	}
	if len(before) == 0 || !maps.EqualFunc(before, r.Files, slices.Equal) {
		k.save(attempt, r)
	}
}

// NoteUntouched renews record.Built if the folder has no data. Call it at the end of each attempt.
// Otherwise the deb's purge would keep what a revert has built, and each large file that has lost a link.
func (k *Keeper) NoteUntouched(attempt int64) {
	r := k.load(attempt)
	r.Built = time.Now()
	if len(r.Files) > 0 && len(r.entriesWithData(k.scan(attempt, everyEntry))) == 0 {
		k.save(attempt, r)
	}
}

// Watch is for a script such as check, which may write a log each time. Call ended after the script.
//
// A run with learns shows which files the script writes. It must be early in the attempt, before a service has users.
// A first run without learns may only add files at the top. Later runs may change only the files of those runs.
// If there are none, Watch does not look at the folder.
func (k *Keeper) Watch(attempt int64, script string, learns bool) (ended func()) {
	r := k.load(attempt)
	writes, hasRun := r.Writes[script]
	wanted := everyEntry
	mayWrite := func(top string, f file) bool { return learns || (f.name == top && !r.has(top, f.nameMark())) }
	if hasRun && !learns {
		if len(writes) == 0 {
			return func() {}
		}
		isWritten := map[string]bool{}
		for _, name := range writes {
			isWritten[topOf(name)] = true
		}
		wanted = func(top string) bool { return isWritten[top] }
		mayWrite = func(_ string, f file) bool {
			_, found := slices.BinarySearch(writes, f.name)
			return found
		}
	}

	noteChanges := k.compare(attempt, r, wanted)
	return func() {
		written := noteChanges(mayWrite)
		r.Writes[script] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(writes, written))))
		if !hasRun || len(written) > 0 {
			k.save(attempt, r)
		}
	}
}

// WatchRevert is for before-files and apply when they run again after a success, as in a revert.
// They may build the same files again, but a file with a new name is data.
func (k *Keeper) WatchRevert(attempt int64) (ended func()) {
	r := k.load(attempt)
	noteChanges := k.compare(attempt, r, everyEntry)
	return func() {
		if written := noteChanges(func(top string, f file) bool { return r.has(top, f.nameMark()) }); len(written) > 0 {
			k.save(attempt, r)
		}
	}
}

// compare scans the wanted entries before a script. noteChanges scans them again, and adds to r those that have changed
// only in between, if mayWrite accepts each changed file. It returns the names of those files.
func (k *Keeper) compare(
	attempt int64, r record, wanted func(top string) bool,
) (noteChanges func(mayWrite func(top string, f file) bool) []string) {
	isData := map[string]bool{}
	for top, e := range k.scan(attempt, wanted) {
		isData[top] = r.hasChanged(top, e)
	}

	return func(mayWrite func(string, file) bool) (written []string) {
		for top, e := range k.scan(attempt, func(top string) bool { return wanted(top) && !isData[top] }) {
			isForeign := func(f file) bool { return !mayWrite(top, f) }
			changed := slices.DeleteFunc(slices.Clone(e.files), func(f file) bool { return r.knows(top, f) })
			if len(changed) == 0 || slices.ContainsFunc(changed, isForeign) {
				continue
			}
			r.note(top, e)
			for _, f := range changed {
				written = append(written, f.name)
			}
		}
		return written
	}
}

// NoteUnrecorded gives a record to the folder of an attempt that has none, because an earlier version has made it.
// Only the files that last changed during the attempt count as the work of scripts. endOf returns the attempt's end,
// or an earlier time. So if the clock has jumped since, in either direction, too much is kept.
func (k *Keeper) NoteUnrecorded(attempt int64, endOf func() time.Time) {
	if _, err := os.Lstat(k.path(attempt, recordFile)); !errors.Is(err, fs.ErrNotExist) {
		return
	}
	if _, err := os.Lstat(k.path(attempt, workdir.ArchiveFile)); err == nil { // A crash has interrupted the unpacking.
		k.NoteBuilt(attempt)
		return
	}
	first, err := os.Lstat(k.path(attempt, workdir.TryingFile)) // It is the attempt's first file.
	if err != nil {
		first, err = os.Lstat(k.path(attempt, workdir.FailedFile))
	}
	if err != nil {
		return
	}

	r := k.load(attempt)
	r.Built = slices.MaxFunc([]time.Time{first.ModTime(), endOf()}, time.Time.Compare)
	for top, e := range k.scan(attempt, everyEntry) {
		e.files = slices.DeleteFunc(e.files, func(f file) bool {
			return f.stamp.ChangedAt().Before(first.ModTime()) || f.stamp.ChangedAt().After(r.Built)
		})
		r.note(top, e)
	}
	for _, script := range []string{signed.CheckScript, signed.ReadyScript, signed.FactsScript} {
		r.Writes[script] = nil // Its first run is over.
	}
	k.save(attempt, r)
}
