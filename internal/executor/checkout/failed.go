package checkout

// This file moves away what has changed at pushed paths during a failed attempt. Such a file would block the push that
// fixes the cause, and the previous bundle would run with it.

import (
	"cmp"
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"pace-node/internal/system/durable"
	"pace-node/internal/util/redact"
)

const (
	// changedFile, in the folder of an attempt, lists the last good bundle's paths that had changed before it.
	// It is missing if the attempt drops no path.
	changedFile = "changed.json"
	// applyingFile is in the folder of an attempt until its apply has ended, and has left the pushed files alone.
	applyingFile = "applying"

	// failedDir, in Folder.Dir, has a numbered folder for each attempt whose changes during apply were moved away.
	failedDir = setAsideDir + "/failed"
	// KeptFailures is how many of those folders stay. Otherwise a push that fails every day would fill the disk.
	KeptFailures = 5
)

// Moved is a file or folder that has left the lasting folder.
type Moved struct {
	From, To string
	Lasts    bool // only a person deletes it
}

// NoteApplied records that the apply of b has left the pushed files alone. A later change may be a service's data.
func (f Folder) NoteApplied(b Bundle) error {
	path := filepath.Join(f.attemptDir(b.Attempt), applyingFile)
	if !exists(path) { // apply has run before, or the bundle has no scripts.
		return nil
	}
	return durable.Remove(path)
}

// NoteChanged records, before the attempt of next begins, which paths of good hold something foreign.
// A push may drop a database that a service has changed. That database must stay in use if the push fails.
func (f Folder) NoteChanged(ctx context.Context, good, next Bundle) error {
	dropped, err := f.pathsOfOnly(good, next)
	if err != nil || len(dropped) == 0 {
		return err
	}
	inTheWay, err := f.inTheWay(ctx, good, dropped)
	if err != nil {
		return err
	}
	changed := list{}
	for _, name := range inTheWay {
		changed[name] = entry{}
	}
	return changed.writeUnsynced(filepath.Join(f.attemptDir(next.Attempt), changedFile))
}

// pathsOfOnly returns the sorted paths of b that other lacks.
// That includes a file of b where other has a folder, because a swap removes no folder with a script's files in it.
func (f Folder) pathsOfOnly(b, other Bundle) ([]string, error) {
	shared, err := f.sourceOf(other)
	if err != nil {
		return nil, err
	}
	own, err := f.sourceOf(b)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(shared.list, func(name string, e entry) bool {
		return e.Mode.IsDir() && !own.list[name].Mode.IsDir()
	})
	return slices.DeleteFunc(own.list.names(), shared.list.has), nil
}

// inTheWay returns those of names that hold something foreign. They must be sorted paths of b.
func (f Folder) inTheWay(ctx context.Context, b Bundle, names []string) ([]string, error) {
	v, err := f.open(ctx, b)
	if err != nil {
		return nil, err
	}
	defer v.root.Close()
	p, err := v.planFor(names)
	if err != nil {
		return nil, err
	}
	return p.inTheWay, nil
}

// SetAsideChanged moves away what has changed during the attempt of failed, at its own paths and at those of good.
// good may be empty. A file that cannot be moved stays, and the next attempt names it.
func (f Folder) SetAsideChanged(ctx context.Context, good, failed Bundle, secrets *redact.Finder) []Moved {
	if !f.Has(failed) { // No script has run, or this is done already.
		return nil
	}
	own, _ := f.sourceOf(failed) // What cannot be looked at stays.
	names, _ := f.inTheWay(ctx, failed, own.list.names())
	notePath := filepath.Join(f.attemptDir(failed.Attempt), changedFile)
	if earlier, err := readList(notePath); err == nil && exists(notePath) {
		dropped, _ := f.pathsOfOnly(good, failed)
		changed, _ := f.inTheWay(ctx, good, dropped)
		names = append(names, slices.DeleteFunc(changed, earlier.has)...)
	}
	if len(names) == 0 {
		return nil
	}

	if exists(filepath.Join(f.attemptDir(failed.Attempt), applyingFile)) {
		return f.moveToFailed(names, secrets)
	}

	place := f.newSetAside()
	return f.moveAll(names, func(name string) Moved { return Moved{To: filepath.Join(place, name), Lasts: true} })
}

// moveAll moves each of names to where destination says, and returns those that have moved.
func (f Folder) moveAll(names []string, destination func(name string) Moved) (moved []Moved) {
	f.LargeFiles.Relink(func() {
		for _, name := range names {
			m := destination(name)
			m.From = filepath.Join(f.Path(), name)
			if f.move(m.From, m.To) == nil {
				moved = append(moved, m)
			}
		}
	})
	return moved
}

// moveToFailed moves names to a new folder in failedDir, and deletes the oldest ones.
func (f Folder) moveToFailed(names []string, secrets *redact.Finder) []Moved {
	below := map[string]string{}
	for _, name := range names {
		below[name] = f.secretFolders(name, secrets)
	}
	kept := f.keptFailures()
	place := f.failurePath(slices.Max(append(kept, 0)) + 1)
	moved := f.moveAll(names, func(name string) Moved { return Moved{To: filepath.Join(place, below[name], name)} })
	if len(moved) == 0 {
		f.LargeFiles.RemoveAll(place)
		return nil
	}
	for _, number := range kept[min(len(kept), KeptFailures-1):] {
		f.LargeFiles.RemoveAll(f.failurePath(number))
	}
	return moved
}

func (f Folder) failurePath(number int) string {
	return filepath.Join(f.Dir, failedDir, strconv.Itoa(number))
}

// keptFailures returns the numbers in failedDir, newest first.
func (f Folder) keptFailures() (numbers []int) {
	entries, _ := os.ReadDir(filepath.Join(f.Dir, failedDir)) // It is missing until the first failure.
	for _, entry := range entries {
		if number, err := strconv.Atoi(entry.Name()); err == nil {
			numbers = append(numbers, number)
		}
	}
	slices.SortFunc(numbers, func(a, b int) int { return cmp.Compare(b, a) })
	return numbers
}
