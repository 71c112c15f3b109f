package checkout

// A script may write a secret into a pushed file, which the revert then moves to failedDir. There, the file is below
// one folder for each of its secrets, as in 3/with-secret-db/with-secret-mail/app.ini. So it can go with any of them.

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"pace-node/internal/executor/workdir"
	"pace-node/internal/util/redact"
)

const (
	secretPrefix = "with-secret-"

	// maxSearched is how many bytes of a file are searched for secrets, because the revert waits for that.
	maxSearched = 16 << 20
)

// secretFolders returns the folders below which a file or folder of the lasting folder must be kept.
func (f Folder) secretFolders(name string, secrets *redact.Finder) string {
	if secrets.Longest() == 0 {
		return ""
	}
	root, err := os.OpenRoot(f.Path())
	if err != nil {
		return ""
	}
	defer root.Close()
	if info, err := root.Lstat(name); err != nil || info.Mode().Type() == fs.ModeSymlink {
		return ""
	}

	var folders []string
	_ = fs.WalkDir(root.FS(), name, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			for _, secret := range secrets.Find(startOf(root, path)) {
				folders = append(folders, secretPrefix+secret)
			}
		}
		return nil
	})
	slices.Sort(folders)
	return filepath.Join(slices.Compact(folders)...)
}

// startOf returns as much as it can read of the first maxSearched bytes of a file.
func startOf(root *os.Root, name string) []byte {
	info, err := root.Lstat(name)
	if err != nil || !info.Mode().IsRegular() {
		return nil
	}
	file, err := openRegular(root, name, info)
	if err != nil {
		return nil
	}
	defer file.Close()
	content, _ := io.ReadAll(io.LimitReader(file, maxSearched))
	return content
}

// DeleteFailedWith deletes what reverts have moved away, if it holds a secret for which isGone is true.
func (f Folder) DeleteFailedWith(isGone func(secret string) bool) (err error) {
	for _, number := range f.keptFailures() {
		err = errors.Join(err, deleteBelow(f.failurePath(number), isGone))
	}
	return err
}

func deleteBelow(folder string, isGone func(secret string) bool) error {
	entries, err := os.ReadDir(folder)
	for _, entry := range entries {
		path := filepath.Join(folder, entry.Name())
		switch secret, isFor := strings.CutPrefix(entry.Name(), secretPrefix); {
		case !isFor || !entry.IsDir():
		case isGone(secret):
			err = errors.Join(err, workdir.RemoveAll(path))
		default:
			err = errors.Join(err, deleteBelow(path, isGone))
		}
	}
	return err
}
