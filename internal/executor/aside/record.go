package aside

// This file finds the changes in a bundle's folder. It compares no time with the clock.
// It reads the content of no file, except for the small ones that the push has brought.

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"pace-node/internal/executor/largefiles"
	"pace-node/internal/executor/workdir"
	"pace-node/internal/system/durable"
	"pace-node/internal/system/mounts"
)

// recordFile, in the folder of an attempt, holds its record.
const recordFile = "built.json"

// recordFormat is the format of recordFile.
const recordFormat durable.Format = 1

// pythonCache is a folder that Python fills beside any code that it runs. It never holds data.
const pythonCache = "__pycache__"

// record describes a bundle's folder as its scripts have left it. In an empty record, every file is data.
type record struct {
	// Files has the sorted marks of each entry's files. A script may build 100,000 files, so a mark is only a hash.
	Files map[string][]uint64 `json:"files"`
	// Pushed has the sorted marks of the small files as they were unpacked. Unlike Files, it outlasts a copy of the
	// folder, or a new owner.
	Pushed []uint64 `json:"pushed"`
	// Writes has the sorted names of the files that each script is known to write; see Keeper.Watch.
	Writes map[string][]string `json:"writes"`
	// Built is the last time at which the folder is known to have had no data. It is also the file's modification time,
	// because packaging/linux/deb/postrm cannot read marks.
	Built time.Time `json:"built"`
}

// load returns an empty record if the file is missing or damaged.
func (k *Keeper) load(attempt int64) record {
	k.mu.Lock()
	defer k.mu.Unlock()
	r, isUnsaved := k.unsaved[attempt]
	if isUnsaved {
		return r
	}
	err := durable.ReadJSON(k.path(attempt, recordFile), recordFormat, &r)
	if err != nil || r.Files == nil || r.Writes == nil {
		return record{Files: map[string][]uint64{}, Writes: map[string][]string{}}
	}
	return r
}

// save keeps the record in memory if the disk is full. What a script has filled the disk with must still be deleted.
func (k *Keeper) save(attempt int64, r record) {
	if err := durable.WriteJSON(k.path(attempt, recordFile), r, 0o600); err != nil {
		k.setUnsaved(attempt, &r)
	} else {
		k.setUnsaved(attempt, nil)
		_ = os.Chtimes(k.path(attempt, recordFile), r.Built, r.Built)
	}
}

func (k *Keeper) setUnsaved(attempt int64, r *record) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.unsaved == nil {
		k.unsaved = map[int64]record{}
	}
	if delete(k.unsaved, attempt); r != nil {
		k.unsaved[attempt] = *r
	}
}

// entry is what a scan has found at and below one name at the top of the bundle's folder.
type entry struct {
	files        []file
	isFolder     bool
	isUnreadable bool // so it may have more files
	hasMount     bool // whose files are left out
}

// file is a regular file or a symbolic link. Folders, sockets and pipes hold no data themselves.
type file struct {
	path             string
	name             string // in the bundle's folder
	stamp            largefiles.Stamp
	isRegular        bool
	isUntouchedLarge bool // it is a large file of the bundle, exactly as it was signed
}

func markOf(parts ...any) uint64 {
	sum := sha256.Sum256(fmt.Appendln(nil, parts...))
	return binary.BigEndian.Uint64(sum[:])
}

func (f file) nameMark() uint64    { return markOf(f.name) }
func (f file) contentMark() uint64 { return markOf(f.name, f.stamp.Size, f.stamp.Modified) }

// changeMark has the change time too, because a program may keep a file's size and modification time.
func (f file) changeMark() uint64 {
	return markOf(f.name, f.stamp.Size, f.stamp.Modified, f.stamp.Changed)
}

// readMark returns a mark of the file's bytes, or of a link's target.
func (f file) readMark() (uint64, error) {
	if !f.isRegular {
		target, err := os.Readlink(f.path)
		return markOf(f.name, "link", target), err
	}
	content, err := os.OpenFile(f.path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // A user may have swapped it for a pipe.
	if err != nil {
		return 0, err
	}
	defer content.Close()
	if info, err := content.Stat(); err != nil || !info.Mode().IsRegular() {
		return 0, cmp.Or(err, fs.ErrInvalid)
	}
	sum := sha256.New()
	_, err = io.Copy(sum, io.LimitReader(content, f.stamp.Size+1))
	return markOf(f.name, sum.Sum(nil)), err
}

// topOf returns the entry that has the file with this name.
func topOf(name string) string {
	top, _, _ := strings.Cut(name, string(filepath.Separator))
	return top
}

func everyEntry(string) bool { return true }

// scan returns those entries of an attempt's bundle folder that wanted accepts. It enters no link and no mount.
func (k *Keeper) scan(attempt int64, wanted func(name string) bool) map[string]entry {
	found := map[string]entry{}
	folder, err := filepath.EvalSymlinks(k.path(attempt)) // The list of mounts has no links.
	if err != nil {
		return found
	}
	folder = filepath.Join(folder, workdir.FilesDir)
	isElsewhere := func(path string) bool { return !strings.HasPrefix(path, folder) }
	mountPoints := slices.DeleteFunc(mounts.Points(), isElsewhere)
	untouched := k.LargeFiles.Untouched(attempt)

	_ = filepath.WalkDir(folder, func(path string, d fs.DirEntry, err error) error {
		if path == folder && slices.Contains(mountPoints, path) {
			return fs.SkipAll
		}
		if path == folder {
			return nil
		}
		name := path[len(folder)+1:]
		top := topOf(name)
		e := found[top]
		if name == top {
			e.isFolder = d.IsDir()
		}

		var skip error // Leave out what is below path.
		if d.IsDir() {
			skip = fs.SkipDir
		}
		switch {
		case !wanted(top), d.IsDir() && d.Name() == pythonCache:
			return skip
		case slices.Contains(mountPoints, path):
			e.hasMount = true
		case err == nil && d.IsDir():
			skip = nil
		case err == nil && d.Type()&(fs.ModeSocket|fs.ModeNamedPipe|fs.ModeDevice) == 0:
			f := file{path: path, name: name, isRegular: d.Type().IsRegular(), isUntouchedLarge: untouched[name]}
			if f.stamp, err = stampOf(path, d); err == nil {
				e.files = append(e.files, f)
			}
		}
		e.isUnreadable = e.isUnreadable || (err != nil && !errors.Is(err, os.ErrNotExist))
		found[top] = e
		return skip
	})
	return found
}

// stampOf also describes a Windows link to a folder, which largefiles.StampOf cannot open.
func stampOf(path string, d fs.DirEntry) (largefiles.Stamp, error) {
	stamp, err := largefiles.StampOf(path)
	if err == nil || d.Type().IsRegular() {
		return stamp, err
	}
	info, err := d.Info()
	if err != nil {
		return stamp, err
	}
	return largefiles.Stamp{Modified: info.ModTime().UnixNano()}, nil
}

// note records an entry as the work of scripts.
func (r record) note(top string, e entry) {
	var marks []uint64
	for _, f := range e.files {
		marks = append(marks, f.nameMark(), f.contentMark(), f.changeMark())
	}
	slices.Sort(marks)
	r.Files[top] = marks
}

func (r record) has(top string, mark uint64) bool {
	_, found := slices.BinarySearch(r.Files[top], mark)
	return found
}

// isAsPushed reports whether a file has the content that the push gave it.
// It reads only a pushed file whose size and modification time are unchanged.
func (r record) isAsPushed(f file) bool {
	if _, found := slices.BinarySearch(r.Pushed, f.contentMark()); !found {
		return false
	}
	mark, err := f.readMark()
	_, found := slices.BinarySearch(r.Pushed, mark)
	return err == nil && found
}

// knows reports whether a file is as the push or the scripts have left it.
// A new hard link alters the change time of all other links, as when pnpm installs a package for a later attempt.
func (r record) knows(top string, f file) bool {
	return f.isUntouchedLarge || r.has(top, f.changeMark()) || (f.stamp.Links > 1 && r.has(top, f.contentMark())) ||
		r.isAsPushed(f)
}

// hasChanged reports whether an entry has a new or changed file. A deleted file leaves nothing to keep.
func (r record) hasChanged(top string, e entry) bool {
	return e.isUnreadable || slices.ContainsFunc(e.files, func(f file) bool { return !r.knows(top, f) })
}

// isInUse reports whether a program can still write to an entry, as an idle database can.
func (e entry) isInUse() bool {
	return slices.ContainsFunc(e.files, func(f file) bool {
		return f.isRegular && f.stamp.Links == 1 && largefiles.IsOpenForWriting(f.path)
	})
}

// entriesWithData returns the names of the entries that must not be deleted.
func (r record) entriesWithData(found map[string]entry) (names []string) {
	for top, e := range found {
		if r.hasChanged(top, e) || e.isInUse() {
			names = append(names, top)
		}
	}

	// A database may be a few files side by side. SQLite's shop.db-wal is useless without shop.db.
	isChanged, isChangedFile, isStem := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, top := range names {
		isChanged[top] = true
		if !found[top].isFolder {
			isChangedFile[top] = true
			for _, stem := range stemsOf(top) {
				isStem[stem] = true
			}
		}
	}
	for top, e := range found {
		hasChangedStem := slices.ContainsFunc(stemsOf(top), func(stem string) bool { return isChangedFile[stem] })
		if !e.isFolder && !isChanged[top] && (isStem[top] || hasChangedStem) {
			names = append(names, top)
		}
	}
	slices.Sort(names)
	return names
}

// stemsOf returns what comes before each hyphen in a name.
func stemsOf(name string) (stems []string) {
	for i, c := range name {
		if c == '-' {
			stems = append(stems, name[:i])
		}
	}
	return stems
}
