package checkout

// This file opens the folders of earlier versions, which ran scripts in each attempt's own folder, and kept no list.
// The last good one becomes the lasting folder where it is, because services and virtual environments know its path.

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"pace-node/internal/executor/largefiles"
	"pace-node/internal/executor/workdir"
	"pace-node/internal/system/durable"
)

const (
	// adoptedFile, in workDir, has the number of the attempt whose folder is the lasting one.
	adoptedFile = "adopted"
	// beforeDir, in the folder of that attempt, stands in for its own copy and its list.
	beforeDir = "before"
)

func (f Folder) adopted() (attempt int64, isAdopted bool) {
	text, _ := os.ReadFile(f.inWork(adoptedFile)) // Only an upgraded machine has it.
	attempt, err := strconv.ParseInt(string(text), 10, 64)
	return attempt, err == nil
}

// Adopt makes the folder of good the lasting one, if good has no list. Call it before each attempt; next is its bundle.
// The files that next may replace count as pushed, and get a second name in beforeDir, for a revert.
func (f Folder) Adopt(good, next Bundle) error {
	isOther := func(list string) bool {
		return list != f.inWork(good.Content+begun) && list != f.inWork(good.Content+done)
	}
	if f.HasList(good.Attempt) || !exists(f.ownCopy(good.Attempt)) || slices.ContainsFunc(f.listPaths(), isOther) {
		return nil
	}
	if err := f.pointTo(good.Attempt); err != nil {
		return err
	}
	coming, err := f.sourceOf(next)
	if err != nil {
		return err
	}

	from := f.ownCopy(good.Attempt)
	if good.Content == next.Content { // Then the pushed files are known.
		from = coming.folder
	}
	dir := filepath.Join(f.attemptDir(good.Attempt), beforeDir)
	before := filepath.Join(dir, workdir.FilesDir)
	large, err := f.linkAll(from, before, coming)
	if err != nil {
		return err
	}
	l, err := describe(before, large)
	if err == nil {
		err = errors.Join(l.write(filepath.Join(dir, listFile)), workdir.Sync(dir, nil))
	}
	if err != nil {
		return err
	}
	for _, outdated := range f.listPaths() {
		if err := os.Remove(outdated); err != nil {
			return err
		}
	}
	return errors.Join(f.begin(good, filepath.Join(dir, listFile)), f.end(good))
}

// pointTo makes the folder of an attempt the lasting one.
func (f Folder) pointTo(attempt int64) error {
	if f.Path() == f.ownCopy(attempt) {
		return nil
	}
	if err := durable.MakeFolder(f.inWork("")); err != nil {
		return err
	}
	number := strconv.FormatInt(attempt, 10)
	// The link is only for people, who look for the folder at its usual path. Not every system can create one.
	_ = os.Symlink(filepath.Join("..", number, workdir.FilesDir), f.inWork(workdir.FilesDir))
	return durable.WriteFileAtomic(f.inWork(adoptedFile), []byte(number), 0o600, nil)
}

// linkAll gives a second name in before to each file in from whose path coming has.
// It returns those that are large files of coming.
func (f Folder) linkAll(from, before string, coming source) (large []largefiles.File, err error) {
	unwritten := f.LargeFiles.Unwritten()
	links := map[string]string{}
	for name := range coming.list {
		if path := f.relative(filepath.Join(from, name)); unwritten[path].ID != "" {
			links[f.relative(filepath.Join(before, name))] = path
		}
	}

	err = os.MkdirAll(before, 0o755)
	f.LargeFiles.Share(links, func() {
		isFolder := map[string]bool{from: true}
		for _, name := range coming.list.names() {
			old, second := filepath.Join(from, name), filepath.Join(before, name)
			info, _ := os.Lstat(old)
			switch e := coming.list[name]; {
			case info == nil || !isFolder[filepath.Dir(old)]:
			case info.IsDir():
				isFolder[old] = true
				err = errors.Join(err, os.MkdirAll(second, 0o700), os.Chmod(second, info.Mode().Perm()|0o700))
			case info.Mode().IsRegular() || info.Mode().Type() == fs.ModeSymlink:
				_ = os.Link(old, second) // A file without a second name is in the way, unless next has the same.
				if e.Large != nil && unwritten[f.relative(old)].ID == e.Large.ID && isSameFile(info, second) {
					large = append(large, *e.Large)
				}
			}
		}
	})
	return large, err
}
