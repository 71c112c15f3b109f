package checkout

// This file opens the folders of earlier versions, which ran scripts in each attempt's own folder, and kept no list.
// The last good one becomes the lasting folder where it is, because services and virtual environments know its path.

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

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
// The files that a swap may replace get a second name in beforeDir, for a revert. Those are the files that good is
// known to have brought, and any other file at a path of next.
func (f Folder) Adopt(good, next Bundle) error {
	isOther := func(list string) bool { return !strings.HasPrefix(list, f.inWork(good.Content)) }
	if f.HasList(good.Attempt) || !exists(f.ownCopy(good.Attempt)) || slices.ContainsFunc(f.listPaths(), isOther) {
		return nil
	}
	coming, err := f.sourceOf(next)
	if err = cmp.Or(err, f.pointTo(good.Attempt)); err != nil {
		return err
	}

	before, err := f.sourceOf(good)
	from, adding := f.ownCopy(good.Attempt), list{}
	for name := range coming.list {
		adding[name] = entry{MayBeData: true}
	}
	switch isFirst := errors.Is(err, fs.ErrNotExist); {
	case err != nil && !isFirst:
		return err
	case good.Content == next.Content:
		from, adding = coming.folder, coming.list
	case isFirst:
		maps.Copy(adding, f.knownIn(good.Attempt))
	}

	if err := f.linkAll(from, before, adding); err != nil {
		return err
	}
	f.separate(before, coming)
	if err := workdir.Sync(filepath.Dir(before.folder), nil, f.Flush); err != nil {
		return err
	}
	if err := before.list.write(before.listPath); err != nil {
		return err
	}
	for _, outdated := range f.listPaths() {
		_ = os.Remove(outdated) // If it stays, the added files are in the way.
	}
	if err := f.begin(good, before.listPath); err != nil {
		return err
	}
	return f.end(good)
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

// linkAll adds to before each file of adding that is in the folder from.
func (f Folder) linkAll(from string, before source, adding list) error {
	if err := os.MkdirAll(before.folder, 0o700); err != nil {
		return err
	}
	home, err := os.OpenRoot(f.Dir)
	if err != nil {
		return err
	}
	defer home.Close()
	old := func(name string) string { return f.relative(filepath.Join(from, name)) }
	second := func(name string) string { return f.relative(filepath.Join(before.folder, name)) }

	links := map[string]string{}
	for name := range adding {
		links[second(name)] = old(name)
	}
	f.LargeFiles.Share(links, func() {
		for _, name := range adding.names() {
			info, _ := home.Lstat(old(name))
			switch parent := path.Dir(name); {
			case before.list.has(name) || info == nil:
			case parent != "." && !before.list[parent].Mode.IsDir(): // It is below a link.
			case info.IsDir():
				before.list[name] = entry{Mode: info.Mode()}
				err = cmp.Or(err, home.MkdirAll(second(name), 0o700))
			default:
				_ = home.Remove(second(name)) // A crash may have left it.

				// A file without a second name is in the way, unless the next bundle has the same.
				if home.Link(old(name), second(name)) == nil {
					before.add(name, adding[name])
				}
			}
		}
	})
	return err
}

// separate links the small files that a swap to coming leaves alone to their equals in coming.
// Otherwise a script that writes to such a file would also change what the revert needs.
func (f Folder) separate(before, coming source) {
	temporary := filepath.Join(filepath.Dir(before.folder), temporaryOf(""))
	for name, e := range before.list {
		if next := coming.list[name]; e.Sum == "" || e.Sum != next.Sum || !(e.Mode | next.Mode).IsRegular() {
			continue
		}

		// Any other file in before may have the only copy of some data.
		second := filepath.Join(before.folder, name)
		if info, err := os.Lstat(second); err != nil || !isSameFile(info, filepath.Join(f.Path(), name)) {
			continue
		}
		_ = os.Remove(temporary) // A crash may have left it.
		if os.Link(filepath.Join(coming.folder, name), temporary) == nil {
			_ = os.Rename(temporary, second) // Otherwise only that revert fails.
		}
	}
}

// add lists a file that is in s.folder. expected is what is known about it.
func (s source) add(name string, expected entry) {
	if expected.Large != nil {
		s.list[name] = expected
		return
	}
	found, err := describeFile(filepath.Join(s.folder, name))
	if err == nil {
		found.MayBeData = expected.MayBeData
		s.list[name] = found
	}
}
