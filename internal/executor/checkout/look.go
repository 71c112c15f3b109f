package checkout

// This file compares the lasting folder with the lists. It changes no file.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"pace-node/internal/executor/largefiles"
	"pace-node/internal/executor/workdir"
	"pace-node/internal/system/durable"
)

// view is the open lasting folder. Other accounts may own parts of it, so its files are opened only through root.
type view struct {
	ctx    context.Context
	folder Folder
	path   string // see Folder.Path
	root   *os.Root
	// onlyTests means that only plan.inTheWay is used. A file's mode and owner do not matter for that.
	onlyTests bool

	wanted    source
	had       list                       // by the earlier lists
	versions  map[string][]entry         // of the earlier lists, by names in lower case, as a disk may ignore case
	unwritten map[string]largefiles.Copy // by their paths in Folder.Dir
}

// open returns a view for a swap to b. It creates the lasting folder if needed. Close the view's root.
func (f Folder) open(ctx context.Context, b Bundle) (*view, error) {
	wanted, err := f.sourceOf(b)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(durable.MakeFolder(f.inWork("")), os.MkdirAll(f.Path(), 0o755)); err != nil {
		return nil, err
	}
	return f.openFor(ctx, wanted)
}

func (f Folder) openFor(ctx context.Context, wanted source) (v *view, err error) {
	v = &view{
		ctx: ctx, folder: f, path: f.Path(), wanted: wanted,
		had: list{}, versions: map[string][]entry{}, unwritten: f.LargeFiles.Unwritten(),
	}
	for _, listPath := range f.listPaths() {
		l, _ := f.Lists.read(listPath) // Without its list, a file does not count as pushed.
		for name, e := range l {
			v.had[name] = e
			v.versions[strings.ToLower(name)] = append(v.versions[strings.ToLower(name)], e)
		}
	}
	v.root, err = os.OpenRoot(v.path)
	return v, err
}

// inHome returns the path of name in Folder.Dir.
func (v *view) inHome(name string) string { return v.folder.relative(filepath.Join(v.path, name)) }

// plan looks at the paths of all lists.
func (v *view) plan() (plan, error) {
	all := maps.Clone(v.had)
	maps.Copy(all, v.wanted.list)
	return v.planFor(all.names())
}

// planFor looks only at names, which must be sorted.
func (v *view) planFor(names []string) (plan, error) {
	spots := make([]spot, len(names))
	_ = workdir.InBatches(names, func(first int, batch []string) error {
		isFolder := map[string]bool{}
		for i, name := range batch {
			s := spot{name: name}
			if e, isWanted := v.wanted.list[name]; isWanted {
				s.wanted = &e
			}
			if info := v.lstat(name, isFolder); info != nil {
				s.found = v.find(name, info, s.wanted)
			}
			spots[first+i] = s
		}
		return nil
	})
	return decide(spots), v.ctx.Err() // A large file that was not read to its end looks foreign.
}

// lstat returns nil if name is missing, or is only reached through a link. isFolder remembers the answers for parents.
func (v *view) lstat(name string, isFolder map[string]bool) fs.FileInfo {
	parent := path.Dir(name)
	if _, isKnown := isFolder[parent]; !isKnown && parent != "." {
		info := v.lstat(parent, isFolder)
		isFolder[parent] = info != nil && info.IsDir()
	}
	if parent != "." && !isFolder[parent] {
		return nil
	}
	info, err := v.root.Lstat(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return unreadable{}
	}
	return info
}

// unreadable stands for an entry that the disk cannot describe. It matches no list.
type unreadable struct{ fs.FileInfo }

func (unreadable) IsDir() bool       { return false }
func (unreadable) Mode() fs.FileMode { return fs.ModeIrregular }

func (v *view) find(name string, info fs.FileInfo, wanted *entry) finding {
	switch matches := v.matcher(name, info); {
	case info.IsDir():
		return v.findFolder(name, info, wanted)
	case wanted != nil && matches(*wanted):
		return v.findEqualFile(name, info, *wanted)
	case slices.ContainsFunc(v.versionsOf(name), matches):
		return pushedFile
	}
	return foreignEntry
}

func (v *view) findFolder(name string, info fs.FileInfo, wanted *entry) finding {
	switch {
	case wanted == nil:
		if !v.wasFolder(name) {
			return foreignEntry
		}
	case wanted.Mode.IsDir():
		hasMode := func(e entry) bool { return e.Mode == info.Mode() }
		if !hasMode(*wanted) && slices.ContainsFunc(v.versionsOf(name), hasMode) {
			return pushedFolder
		}
	case v.isPushed(name, info):
		return pushedFolder
	}
	return usedFolder
}

// findEqualFile is for a file with the wanted content. A script may have changed its mode or owner.
func (v *view) findEqualFile(name string, info fs.FileInfo, wanted entry) finding {
	if v.onlyTests {
		return wantedFile
	}
	lasting, own := filepath.Join(v.path, name), filepath.Join(v.wanted.folder, name)
	switch {
	case !info.Mode().IsRegular() || isSameFile(info, own):
		return wantedFile
	case wanted.Large == nil && hasSameAccess(lasting, own): // A large file must be a link, which saves its space.
		return wantedFile
	case largefiles.IsOpenForWriting(lasting) && !v.unwritten[v.inHome(name)].IsSpoiled:
		return heldFile
	}
	return pushedFile
}

func isSameFile(info fs.FileInfo, path string) bool {
	other, err := os.Lstat(path)
	return err == nil && os.SameFile(info, other)
}

func hasSameAccess(one, other string) bool {
	first, firstErr := largefiles.StampOf(one)
	second, secondErr := largefiles.StampOf(other)
	return firstErr == nil && secondErr == nil && first.Access == second.Access
}

func (v *view) versionsOf(name string) []entry { return v.versions[strings.ToLower(name)] }

func (v *view) wasFolder(name string) bool {
	return slices.ContainsFunc(v.versionsOf(name), func(e entry) bool { return e.Mode.IsDir() })
}

// isPushed reports whether name and all below it is as an earlier list has it.
func (v *view) isPushed(name string, info fs.FileInfo) bool {
	if !info.IsDir() {
		return slices.ContainsFunc(v.versionsOf(name), v.matcher(name, info))
	}
	if name != "." && !v.wasFolder(name) {
		return false
	}

	folder, err := v.root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer folder.Close()
	children, err := folder.Readdirnames(0)
	return err == nil && !slices.ContainsFunc(children, func(child string) bool {
		info, err := v.root.Lstat(path.Join(name, child))
		return err != nil || !v.isPushed(path.Join(name, child), info)
	})
}

// matcher returns a test of whether a file or link has the content of an entry. It reads a small file only once.
func (v *view) matcher(name string, info fs.FileInfo) func(entry) bool {
	sum := sync.OnceValue(func() string { return v.sumOfSmall(name, info) })
	return func(e entry) bool {
		switch {
		case info.Mode().Type() != e.Mode.Type() || info.IsDir():
			return false
		case e.Mode.Type() == fs.ModeSymlink:
			target, err := v.root.Readlink(name)
			return err == nil && sumOfText(target) == e.Sum
		case e.Large != nil:
			return v.matchesLarge(name, info, e)
		}
		return info.Size() == e.Size && sum() != "" && sum() == e.Sum
	}
}

// sumOfSmall returns "" for a file that cannot be read. Such a file may be data.
func (v *view) sumOfSmall(name string, info fs.FileInfo) string {
	file, err := openRegular(v.root, name, info)
	if err != nil {
		return ""
	}
	defer file.Close()
	sum, err := sumOf(file, info.Size())
	if err != nil {
		return ""
	}
	return sum
}

func (v *view) matchesLarge(name string, info fs.FileInfo, e entry) bool {
	known, isKnown := v.unwritten[v.inHome(name)]
	if known.ID == e.Large.ID {
		return true
	}
	if info.Size() != e.Large.Size || (isKnown && !known.HasPiecesOf(*e.Large)) {
		return false
	}
	file, err := openRegular(v.root, name, info)
	if err != nil {
		return false
	}
	defer file.Close()
	isEqual, _ := e.isIn(v.ctx, file) // A file that cannot be read may be data.
	return isEqual
}

// openRegular opens the file that info describes. Its folder's owner may have swapped it for a pipe or a link since.
func openRegular(root *os.Root, name string, info fs.FileInfo) (*os.File, error) {
	file, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if opened, err := file.Stat(); err != nil || !os.SameFile(info, opened) {
		file.Close()
		return nil, fs.ErrInvalid
	}
	return file, nil
}

// InTheWayError says that pushed paths hold something that no push has brought.
type InTheWayError struct {
	Path   string // the first one
	Others int
}

// Files names the first path, and counts the others.
func (e *InTheWayError) Files() string {
	if e.Others == 0 {
		return e.Path
	}
	return fmt.Sprintf("%s (and %d more)", e.Path, e.Others)
}

func (e *InTheWayError) Error() string {
	return e.Files() + " is not as a push has brought it, and may hold data; " +
		"push the file under another name, or move the machine's file away"
}

func (v *view) refuse(inTheWay []string) error {
	if len(inTheWay) == 0 {
		return nil
	}
	return &InTheWayError{Path: filepath.Join(v.path, inTheWay[0]), Others: len(inTheWay) - 1}
}

// Test returns an *InTheWayError if a swap to b would.
func (f Folder) Test(ctx context.Context, b Bundle) error {
	v, err := f.open(ctx, b)
	if err != nil {
		return err
	}
	defer v.root.Close()
	v.onlyTests = true
	p, err := v.planFor(v.wanted.list.names())
	if err != nil {
		return err
	}
	return v.refuse(p.inTheWay)
}
