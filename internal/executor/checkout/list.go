package checkout

// This file keeps the lists of pushed files.
//
// workDir has the list of each bundle that may have files in the lasting folder. A list is named CONTENT.begun from
// before the first change. It becomes CONTENT.done when the folder has only that bundle, and the other lists go.

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"pace-node/internal/executor/largefiles"
	"pace-node/internal/executor/workdir"
	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

const (
	// listFile is in the folder of an attempt.
	listFile   = "pushed.json"
	listFormat = durable.Format(1)

	begun = ".begun"
	done  = ".done"
)

// entry is a file, folder or link as a push has brought it.
type entry struct {
	Mode  fs.FileMode      `json:"mode"`
	Size  int64            `json:"size,omitempty"` // of a small file
	Sum   string           `json:"sum,omitempty"`  // of a small file, or of a link's target
	Large *largefiles.File `json:"large,omitempty"`
	// MayBeData is set in an adopted folder, for a file that only counts as pushed. It is never deleted.
	MayBeData bool `json:"may_be_data,omitempty"`
}

// isIn reads content, and reports whether that is the file of e. Of a large file, it reads only the signed size.
func (e entry) isIn(ctx context.Context, content io.Reader) (bool, error) {
	if e.Large == nil {
		sum, err := sumOf(content, e.Size)
		return err == nil && sum == e.Sum, err
	}
	err := e.Large.Verify(ctx, content)
	if errors.Is(err, signed.ErrDamaged) {
		return false, nil
	}
	return err == nil, err
}

// list has the entries of a bundle by their names, with forward slashes.
type list map[string]entry

// names returns each folder before its content.
func (l list) names() []string { return slices.Sorted(maps.Keys(l)) }

func (l list) has(name string) bool {
	_, found := l[name]
	return found
}

// storedList is the content of listFile. Its names are quoted, because JSON holds only valid UTF-8.
type storedList struct {
	Entries map[string]entry `json:"entries"`
}

// readList returns an empty list if the file is missing.
func readList(path string) (list, error) {
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return list{}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", path, err)
	}
	return decodeList(path, content)
}

func decodeList(path string, content []byte) (list, error) {
	var stored storedList
	if err := durable.DecodeJSON(content, listFormat, &stored); err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", path, err)
	}
	l := list{}
	for quoted, e := range stored.Entries {
		name, err := strconv.Unquote(quoted)
		if err != nil {
			return nil, fmt.Errorf("cannot read %s: %w", path, err)
		}
		l[name] = e
	}
	return l, nil
}

// Lists keeps the lists that an attempt has read, because each of its steps reads them again.
// The zero value is ready for use. A Folder without one decodes each list again.
type Lists struct {
	known sync.Map // a list for each digest of a file
}

// read is readList. It always reads the file, and only skips decoding it again.
func (c *Lists) read(path string) (list, error) {
	content, err := os.ReadFile(path)
	if c == nil || err != nil {
		return readList(path)
	}
	digest := sha256.Sum256(content)
	if known, isKnown := c.known.Load(digest); isKnown {
		return maps.Clone(known.(list)), nil
	}

	l, err := decodeList(path, content)
	if err == nil {
		c.known.Store(digest, maps.Clone(l))
	}
	return l, err
}

// Forget frees the memory, once an attempt has ended.
func (c *Lists) Forget() { c.known.Clear() }

func (l list) write(path string) error { return durable.WriteJSON(path, l.stored(), 0o600) }

// writeUnsynced is for the folder of a new attempt, which is synced as a whole before the attempt begins.
func (l list) writeUnsynced(path string) error {
	content, err := json.Marshal(l.stored())
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(content, '\n'), 0o600)
}

func (l list) stored() storedList {
	stored := storedList{Entries: map[string]entry{}}
	for name, e := range l {
		stored.Entries[strconv.Quote(name)] = e
	}
	return stored
}

// WriteEmptyList says that the bundle of an attempt puts nothing into the lasting folder.
// Call it before unpacking, because a folder without a list is never deleted; see HasList.
func (f Folder) WriteEmptyList(attempt int64) error {
	return os.WriteFile(filepath.Join(f.attemptDir(attempt), listFile), []byte("{}"), 0o600)
}

// WriteList lists the bundle that was just unpacked for an attempt.
func (f Folder) WriteList(attempt int64, large []largefiles.File) error {
	l, err := describe(f.ownCopy(attempt), large)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(f.attemptDir(attempt), applyingFile), nil, 0o600); err != nil {
		return err
	}
	return l.writeUnsynced(filepath.Join(f.attemptDir(attempt), listFile))
}

// HasList reports whether an attempt's bundle folder is only a copy.
// Otherwise an earlier version has begun the attempt, and its scripts run in that folder.
func (f Folder) HasList(attempt int64) bool {
	return exists(filepath.Join(f.attemptDir(attempt), listFile))
}

// describe lists a folder in which no script has run. It does not read the large files.
func describe(folder string, large []largefiles.File) (list, error) {
	l := list{}
	for _, file := range large {
		l[file.Name] = entry{Mode: file.Mode, Large: &file}
	}
	var names []string
	err := filepath.WalkDir(folder, func(path string, _ fs.DirEntry, err error) error {
		name := filepath.ToSlash(strings.TrimPrefix(path, folder+string(filepath.Separator)))
		if path != folder && l[name].Large == nil {
			names = append(names, name)
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	entries := make([]entry, len(names))
	err = workdir.InBatches(names, func(first int, batch []string) (err error) {
		for i, name := range batch {
			if entries[first+i], err = describeFile(filepath.Join(folder, name)); err != nil {
				return err
			}
		}
		return nil
	})
	for i, name := range names {
		l[name] = entries[i]
	}
	return l, err
}

func describeFile(path string) (entry, error) {
	info, err := os.Lstat(path)
	switch {
	case err != nil:
		return entry{}, err
	case info.IsDir():
		return entry{Mode: info.Mode()}, nil
	case info.Mode().Type() == fs.ModeSymlink:
		target, err := os.Readlink(path)
		return entry{Mode: info.Mode(), Sum: sumOfText(target)}, err
	case !info.Mode().IsRegular():
		return entry{}, fs.ErrInvalid
	}

	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // Its folder's owner may have put a pipe there.
	if err != nil {
		return entry{}, err
	}
	defer file.Close()
	sum, err := sumOf(file, info.Size())
	return entry{Mode: info.Mode(), Size: info.Size(), Sum: sum}, err
}

// sumOf reads at most one byte more than size, because a file may keep growing.
func sumOf(content io.Reader, size int64) (string, error) {
	sum := sha256.New()
	_, err := io.Copy(sum, io.LimitReader(content, size+1))
	return fmt.Sprintf("%x", sum.Sum(nil)), err
}

func sumOfText(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

// source is where a swap gets the files of a bundle.
type source struct {
	list     list
	listPath string
	folder   string
}

func (f Folder) sourceOf(b Bundle) (source, error) {
	dir := f.attemptDir(b.Attempt)
	if !f.HasList(b.Attempt) {
		dir = filepath.Join(dir, beforeDir)
	}
	s := source{list: list{}, listPath: filepath.Join(dir, listFile), folder: filepath.Join(dir, workdir.FilesDir)}
	if _, err := os.Lstat(s.listPath); err != nil {
		return s, err
	}
	var err error
	s.list, err = f.Lists.read(s.listPath)
	return s, err
}

// CanSwap reports whether b has a list, or was adopted.
func (f Folder) CanSwap(b Bundle) bool {
	return f.HasList(b.Attempt) || exists(filepath.Join(f.attemptDir(b.Attempt), beforeDir, listFile))
}

// Has reports whether the last swap was for the files of b, and is complete.
func (f Folder) Has(b Bundle) bool { return exists(f.inWork(b.Content + done)) }

// listPaths returns the lists of all bundles that may have files in the lasting folder.
func (f Folder) listPaths() (paths []string) {
	entries, _ := os.ReadDir(f.inWork("")) // Without a list, no file counts as pushed.
	for _, e := range entries {
		if ext := filepath.Ext(e.Name()); ext == begun || ext == done {
			paths = append(paths, f.inWork(e.Name()))
		}
	}
	return paths
}

// begin records that the folder may have files of b. It needs no free space, because a revert may find none.
func (f Folder) begin(b Bundle, listPath string) error {
	for _, path := range f.listPaths() {
		if stem, isDone := strings.CutSuffix(path, done); isDone {
			if err := durable.Replace(path, stem+begun); err != nil { // The folder is synced below.
				return err
			}
		}
	}

	// A flush leaves out a disk for which it lacks the rights. An error must not keep a revert from its work.
	_ = durable.SyncFile(listPath)

	own := f.inWork(b.Content + begun)
	if exists(own) || os.Link(listPath, own) == nil {
		return durable.SyncFolder(filepath.Dir(own))
	}
	content, err := os.ReadFile(listPath)
	if err != nil {
		return err
	}
	return durable.WriteFileAtomic(own, content, 0o600, nil)
}

// end records that the folder has only the files of b.
func (f Folder) end(b Bundle) (err error) {
	own := f.inWork(b.Content)
	for _, path := range f.listPaths() {
		if path != own+begun {
			err = errors.Join(err, os.Remove(path))
		}
	}
	return errors.Join(err, durable.Rename(own+begun, own+done))
}
