package checkout

// This file reads what earlier versions have recorded about the files of a push. Without it, a file that the first push
// after the upgrade drops would stay for ever, and a script's "cp conf.d/* /etc" would still find it.

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"pace-node/internal/executor/largefiles"
	"pace-node/internal/system/durable"
	"pace-node/internal/system/mounts"
)

// builtFile is in the folder of an attempt of commit 1a19f71e9.
const builtFile = "built.json"

// built is the part of builtFile that describes the small files as they were unpacked.
type built struct {
	// Pushed is sorted. It has a mark of each file's name, size and time, and one of its name and content.
	Pushed []uint64 `json:"pushed"`
}

func (b built) has(parts ...any) bool {
	sum := sha256.Sum256(fmt.Appendln(nil, parts...))
	_, found := slices.BinarySearch(b.Pushed, binary.BigEndian.Uint64(sum[:]))
	return found
}

// knownIn returns the files that the push of an attempt without a list has brought, and their folders.
// The entry of a small file is empty.
func (f Folder) knownIn(attempt int64) list {
	known := list{}
	add := func(name string, e entry) {
		for known[name] = e; path.Dir(name) != "."; name = path.Dir(name) {
			known[path.Dir(name)] = entry{MayBeData: true} // It may be a file by now.
		}
	}
	large, _ := f.LargeFiles.FilesOf(attempt) // A bundle without large files has no such list.
	for _, file := range large {
		add(file.Name, entry{Mode: file.Mode, Large: &file})
	}

	var record built
	_ = durable.ReadJSON(filepath.Join(f.attemptDir(attempt), builtFile), 1, &record) // Then no small file is known.

	folder, err := filepath.EvalSymlinks(f.ownCopy(attempt)) // The list of mounts has no links.
	if err != nil || len(record.Pushed) == 0 {
		return known
	}
	mountPoints := mounts.Points()
	_ = filepath.WalkDir(folder, func(path string, d fs.DirEntry, err error) error {
		name := strings.TrimPrefix(path, folder+string(filepath.Separator))
		switch {
		case err != nil:
		case d.IsDir() && slices.Contains(mountPoints, path):
			return fs.SkipDir
		case !d.IsDir() && record.isAsPushed(name, path):
			add(filepath.ToSlash(name), entry{})
		}
		return nil
	})
	return known
}

// hasOnlyKnown reports whether the folder of an attempt without a list has nothing but what its push has brought.
func (f Folder) hasOnlyKnown(attempt int64) bool {
	known, unwritten, folder := f.knownIn(attempt), f.LargeFiles.Unwritten(), f.ownCopy(attempt)
	err := filepath.WalkDir(folder, func(path string, d fs.DirEntry, err error) error {
		if err != nil || path == folder {
			return err
		}
		e, isKnown := known[filepath.ToSlash(path[len(folder)+1:])]
		isWritten := e.Large != nil && unwritten[f.relative(path)].ID != e.Large.ID
		if !isKnown || isWritten || e.MayBeData != d.IsDir() {
			return fs.ErrExist
		}
		return nil
	})
	return err == nil
}

// isAsPushed reads a file only if its size and time are those of the push, because data may be huge.
func (b built) isAsPushed(name, path string) bool {
	stamp, err := largefiles.StampOf(path)
	if err != nil || !b.has(name, stamp.Size, stamp.Modified) {
		return false
	}
	if target, err := os.Readlink(path); err == nil {
		return b.has(name, "link", target)
	}
	e, err := describeFile(path)
	sum, _ := hex.DecodeString(e.Sum)
	return err == nil && b.has(name, sum)
}
