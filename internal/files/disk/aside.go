package disk

// A file that is too large to copy is set aside: it moves into a private folder on its own file system.
// That needs no space, and a daemon that has the file open loses none of its later writes.

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"pace-node/internal/system/durable"
)

// AsideFolder is at the top of a file system, far from the folders that services read. Nothing prunes it.
const AsideFolder = ".pace-node-set-aside"

// ErrNotSetAside means that a file could not get its second name, so nothing has changed.
var ErrNotSetAside = errors.New("it does not fit among the saved copies, and cannot be set aside")

// SetAside gives the file at path a second name, and then calls replace, which must replace or remove path.
// Unlike a rename, that leaves no moment at which a crash finds the path empty. It returns the file's new place.
// The file needs no more space there, and still counts for its owner's quota.
func (t Tree) SetAside(path string, replace func() error) (place string, err error) {
	parent, err := t.parentOf(path, false)
	if err != nil {
		return "", Plain(err)
	}
	defer parent.Close()

	t.Failpoint("set aside")
	name := filepath.Base(path)
	place, err = t.linkAside(parent, name)
	if err != nil {
		return "", fmt.Errorf("%w: %w; move it away yourself, and try again", ErrNotSetAside, Plain(err))
	}

	if err := replace(); err != nil {
		if parent.hasSameFile(name, place) {
			removeAside(place)
		}
		return "", err
	}
	return place, nil
}

// linkAside uses the topmost folder above a file that can hold a link to it.
// It has to try them in turn, because a bind mount has the same device number as its surroundings.
func (t Tree) linkAside(parent *folder, name string) (place string, err error) {
	top := filepath.VolumeName(parent.path) + string(filepath.Separator)
	for _, next := range append(split(parent.path), name) {
		place, err = t.linkBelow(top, parent, name)
		isClosed := errors.Is(err, syscall.EROFS) || errors.Is(err, fs.ErrPermission) // as / is on macOS
		if !isClosed && !errors.Is(err, syscall.EXDEV) {
			break
		}
		top = filepath.Join(top, next)
	}
	return place, err
}

// linkBelow links a file of parent into the AsideFolder of topPath. The link's path has the time and the file's path.
func (t Tree) linkBelow(topPath string, parent *folder, name string) (place string, err error) {
	top, err := t.parentOf(filepath.Join(topPath, AsideFolder), false)
	if err != nil {
		return "", err
	}
	defer top.Close()
	if err := top.makeAsideFolder(parent); err != nil {
		return "", err
	}

	from, err := filepath.Rel(topPath, filepath.Join(parent.path, name))
	if err != nil {
		return "", err
	}
	to := filepath.Join(AsideFolder, time.Now().UTC().Format("20060102-150405-")+rand.Text()[:8], from)
	place = t.Locate(filepath.Join(topPath, to))

	err = top.MkdirAll(filepath.Dir(to), 0o700)
	if err == nil {
		err = top.Link(from, to)
	}
	if err == nil && !parent.hasSameFile(name, place) { // A user may have swapped a folder on the way.
		err = errSwapped
	}
	for below := to; err == nil && below != "."; {
		below = filepath.Dir(below)
		err = durable.SyncFolder(t.Locate(filepath.Join(topPath, below)))
	}
	if err != nil {
		removeAside(place)
		return "", err
	}
	return place, nil
}

func (f *folder) hasSameFile(name, place string) bool {
	here, hereErr := f.Lstat(name)
	there, thereErr := os.Lstat(place)
	return hereErr == nil && thereErr == nil && os.SameFile(here, there)
}

// removeAside removes a second name that is not needed, and the folders that this leaves empty.
func removeAside(place string) {
	_ = os.Remove(place)
	for filepath.Base(place) != AsideFolder {
		place = filepath.Dir(place)
		_ = os.Remove(place)
	}
}
