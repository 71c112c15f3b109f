package checkout

// This file is for the folder of "pacectl run --folder". Commands overlap, so each has a folder of its own.

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"pace-node/internal/system/mounts"
)

// pythonCache is what Python leaves beside each module that it imports. Otherwise a daily job would fill the disk.
const pythonCache = "__pycache__"

// Sent is a folder as it was before its command ran.
type Sent struct {
	folder string
	list   list
}

// DescribeSent lists a folder that was just unpacked.
func DescribeSent(folder string) (Sent, error) {
	folder, err := filepath.EvalSymlinks(folder) // The paths of mounts have no links.
	if err != nil {
		return Sent{}, err
	}
	l, err := describe(folder, nil)
	return Sent{folder: folder, list: l}, err
}

// MayHoldData reports whether the folder has a new or changed file or link, a mount, or something unreadable.
func (s Sent) MayHoldData() bool {
	root, err := os.OpenRoot(s.folder)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	defer root.Close()
	v := view{ctx: context.Background(), root: root}
	mountPoints := mounts.Points()

	errData := errors.New("the folder has data")
	return nil != filepath.WalkDir(s.folder, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || slices.Contains(mountPoints, path): // A mount whose server is gone never answers.
			return errData
		case d.IsDir() || filepath.Base(filepath.Dir(path)) == pythonCache:
			return nil
		}
		name, _ := filepath.Rel(s.folder, path) // The walk stays in the folder.
		e, wasSent := s.list[filepath.ToSlash(name)]
		if info, err := d.Info(); err != nil || !wasSent || !v.matcher(name, info)(e) {
			return errData
		}
		return nil
	})
}
