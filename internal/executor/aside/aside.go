// Package aside deletes the folders of attempts, but keeps the data in them.
//
// Scripts run in the bundle's folder, so a service that they start may keep its data there, as Docker Compose does
// with ./data. Each attempt has a new folder. Before an old one is deleted, all that has changed in it since its
// scripts ended moves to the folder Name. Only a person deletes anything there.
//
// The unit is an entry: a file or folder at the top of the bundle's folder. A database rewrites only some of its
// files, and is useless without the others. An entry is renamed, never copied, so a service can keep writing to it.
//
// record.go says how a change is found, and scripts.go which changes count as the work of a script.
package aside

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"pace-node/internal/executor/largefiles"
	"pace-node/internal/executor/workdir"
	"pace-node/internal/system/durable"
)

// Name is the folder, in the executor's Home.Dir, that holds what was set aside.
const Name = "set-aside"

// Keeper watches and deletes the folders of attempts. Only one goroutine at a time may work on an attempt.
type Keeper struct {
	Dir        string // the executor's Home.Dir
	LargeFiles *largefiles.Copies
	Log        *slog.Logger

	mu      sync.Mutex
	unsaved map[int64]record // what a full disk has not taken, by attempt
	news    []string         // see TakeNews
}

func (k *Keeper) path(attempt int64, names ...string) string {
	return filepath.Join(k.Dir, strconv.FormatInt(attempt, 10), filepath.Join(names...))
}

// Attempts returns the numbers of the attempts that have a folder.
func (k *Keeper) Attempts() (attempts []int64) {
	entries, _ := os.ReadDir(k.Dir) // It is missing before the first attempt.
	for _, entry := range entries {
		if attempt, err := strconv.ParseInt(entry.Name(), 10, 64); err == nil {
			attempts = append(attempts, attempt)
		}
	}
	return attempts
}

// Remove sets aside the data in the folder of an attempt, and deletes the rest.
// Data that cannot move stays where it is, and so does whatever cannot be deleted. So call Remove again later.
// The error is only about data.
func (k *Keeper) Remove(attempt int64) (stays error) {
	found := k.scan(attempt, everyEntry)
	data := k.load(attempt).entriesWithData(found)

	// Delete first, because a full disk has no room for a new folder.
	if len(data) > 0 {
		k.LargeFiles.RemoveAll(slices.Concat(
			pathsExcept(k.path(attempt), workdir.FilesDir, recordFile),
			pathsExcept(k.path(attempt, workdir.FilesDir), data...))...)
	}

	place := k.newPlace()
	for _, name := range data {
		path := k.path(attempt, workdir.FilesDir, name)
		if err := k.move(path, filepath.Join(place, name), found[name]); err != nil {
			k.Log.Warn("Cannot set aside the data in a bundle's folder, so it stays there", "path", path, "error", err)
			k.addNews(path)
			stays = fmt.Errorf("cannot set aside %s: %w", path, err)
		}
	}
	if stays == nil {
		k.LargeFiles.RemoveAll(k.path(attempt))
		k.setUnsaved(attempt, nil)
	}
	return stays
}

// BeforePurge removes the folders of all attempts in dir, which is the Home.Dir of an executor that has stopped.
// It fails if data stays in one of them, because the purge would delete it.
func BeforePurge(dir string) error {
	largeFiles := largefiles.Open(largefiles.Config{Dir: dir})
	k := &Keeper{Dir: dir, LargeFiles: largeFiles, Log: slog.New(slog.DiscardHandler)}
	var errs []error
	for _, attempt := range k.Attempts() {
		errs = append(errs, k.Remove(attempt))
	}
	return errors.Join(errs...)
}

// pathsExcept lists a folder, without some of its entries.
func pathsExcept(folder string, names ...string) (paths []string) {
	entries, _ := os.ReadDir(folder) // What is not listed is not deleted.
	for _, entry := range entries {
		if !slices.Contains(names, entry.Name()) {
			paths = append(paths, filepath.Join(folder, entry.Name()))
		}
	}
	return paths
}

// newPlace returns the path of a folder that does not exist yet. The time is only for people, because clocks jump.
func (k *Keeper) newPlace() string {
	return filepath.Join(k.Dir, Name, time.Now().UTC().Format("20060102-150405-")+rand.Text()[:8])
}

var errHasMount = errors.New("something is mounted in it")

// move renames an entry. Windows refuses that while a program has one of its files open.
func (k *Keeper) move(from, to string, e entry) error {
	if e.hasMount { // The mount would move too, and whoever deletes the old data would empty it.
		return errHasMount
	}
	return k.moveWith(to, func() (err error) {
		k.LargeFiles.Relink(func() {
			if err = os.Rename(from, to); err == nil {
				removeSharedLargeFiles(filepath.Dir(to), e)
			}
		})
		return err
	})
}

// moveWith creates the folder for the path to, and calls rename, which must move something there.
func (k *Keeper) moveWith(to string, rename func() error) error {
	place := filepath.Dir(to)
	err := errors.Join(durable.MakeFolder(filepath.Dir(place)), durable.MakeFolder(place))
	if err == nil {
		err = rename()
	}
	if err != nil {
		_ = os.Remove(place) // This fails unless it is empty.
		return err
	}

	k.Log.Warn("Data in a bundle's folder was set aside", "event", "set-aside", "path", to)
	k.addNews(to)
	_ = durable.SyncFolder(place) // After a power cut, the data is at one of its two paths.
	return nil
}

// removeSharedLargeFiles removes an entry's links to the untouched large files of a later attempt.
// With a link elsewhere, each of these files would count as touched, and the next attempt would copy it again.
func removeSharedLargeFiles(place string, e entry) {
	root, err := os.OpenRoot(place) // Another user may own the entry, and swap a folder for a link.
	if err != nil {
		return
	}
	defer root.Close()
	for _, f := range e.files {
		if f.isUntouchedLarge && f.stamp.Links > 1 {
			_ = root.Remove(f.name)
		}
	}
}

// KeepLargeFile sets a large file aside if it has changed since the attempt's scripts ended.
// Call it before the file gets its signed content back. name is its path in the bundle.
func (k *Keeper) KeepLargeFile(attempt int64, name string) error {
	name = filepath.FromSlash(name)
	stamp, err := largefiles.StampOf(k.path(attempt, workdir.FilesDir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if k.load(attempt).knows(topOf(name), file{name: name, stamp: stamp}) {
		return nil
	}

	home, err := os.OpenRoot(k.Dir)
	if err != nil {
		return err
	}
	defer home.Close()
	from := filepath.Join(strconv.FormatInt(attempt, 10), workdir.FilesDir, name)
	to := filepath.Join(Name, filepath.Base(k.newPlace()), filepath.Base(name))
	return k.moveWith(filepath.Join(k.Dir, to), func() error { return home.Rename(from, to) })
}

func (k *Keeper) addNews(path string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.news = append(k.news, path)
}

// TakeNews returns the paths of the data that was kept since the last call.
func (k *Keeper) TakeNews() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	news := k.news
	k.news = nil
	return news
}

// Kept returns the paths of all data that waits for a person, newest first. inUse has the attempts that need their
// folders. Of any other attempt, only data that could not move is left.
func (k *Keeper) Kept(inUse []int64) (paths []string) {
	for _, place := range pathsExcept(filepath.Join(k.Dir, Name)) {
		paths = append(pathsExcept(place), paths...)
	}
	for _, attempt := range k.Attempts() {
		if _, err := os.Lstat(k.path(attempt, recordFile)); err == nil && !slices.Contains(inUse, attempt) {
			paths = append(paths, pathsExcept(k.path(attempt, workdir.FilesDir))...)
		}
	}
	return paths
}
