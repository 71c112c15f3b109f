package files

// This file finds what a purge must keep in Machine.Dir: files that people and scripts have made, and that may exist
// nowhere else.

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"pace-node/internal/system/durable"
)

const (
	// setAsideDir, in Machine.Dir, has the data that scripts and services have left in the folders of old bundles.
	setAsideDir = "set-aside"
	// RunsDir, in Machine.Dir, has the folders of "pacectl run --folder". Those of ended commands may hold data.
	RunsDir = "runs"
	// indexFile, in copiesDir, says which copy is the original of which path, once the ledger is gone.
	indexFile = "index" + keptSuffix
)

// UsersFolders returns the folders in dir that hold anything but copies of secrets. dir is Machine.Dir.
// A folder that cannot be read counts too.
func UsersFolders(dir string) (folders []string) {
	for _, name := range []string{copiesDir, setAsideDir, RunsDir} {
		folder := filepath.Join(dir, name)
		if info, err := os.Lstat(folder); errors.Is(err, fs.ErrNotExist) || (err == nil && !info.IsDir()) {
			continue
		}

		entries, err := os.ReadDir(folder)
		isUsers := func(e fs.DirEntry) bool { return name != copiesDir || !strings.HasSuffix(e.Name(), secretSuffix) }
		if err != nil || slices.ContainsFunc(entries, isUsers) {
			folders = append(folders, folder)
		}
	}
	return folders
}

// KeepCopies prepares the saved copies in dir for the time without a ledger. dir is Machine.Dir.
// It deletes those that may hold a secret, and protects all others from the pruning of a later install.
func KeepCopies(dir string) error {
	folder := CopiesFolder(dir)
	if !slices.Contains(UsersFolders(dir), folder) {
		return nil
	}
	if err := DeleteSecretCopies(dir); err != nil {
		return err
	}

	entries, err := os.ReadDir(folder)
	for _, entry := range entries {
		if path := filepath.Join(folder, entry.Name()); !strings.HasSuffix(path, keptSuffix) {
			err = errors.Join(err, durable.Rename(path, path+keptSuffix))
		}
	}
	// The index is only a help. A full disk or a damaged ledger must not prevent a purge.
	_ = Machine{Dir: dir}.addToIndex()
	return err
}

// addToIndex keeps the lines of earlier purges.
func (m Machine) addToIndex() error {
	saved, err := m.readLedger()
	if err != nil {
		return err
	}

	var lines strings.Builder
	for _, path := range slices.Sorted(maps.Keys(saved.Records)) {
		original := saved.Records[path].Original.Copy
		if original != nil && isFileWithoutSecret(*original) && m.hasCopy(*original) {
			fmt.Fprintln(&lines, filepath.Base(m.copyPath(*original)), path)
		}
	}
	if lines.Len() == 0 {
		return nil
	}

	index := filepath.Join(CopiesFolder(m.Dir), indexFile)
	earlier, err := os.ReadFile(index)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return durable.WriteFileAtomic(index, append(earlier, lines.String()...), 0o600, nil)
}
