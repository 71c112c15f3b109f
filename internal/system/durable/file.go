// Package durable writes files so that they survive a power cut, and reads stored JSON.
// "Durably" means that a change is on the disk when the call returns.
// Both the node and the executor use this package.
package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// TempMark is part of the name of every temporary file.
const TempMark = ".tmp-"

// WriteFileAtomic replaces a file durably. Readers see the old or the new content, also after a power cut.
// The file gets exactly mode, whatever the umask.
// failpoint lets tests simulate a crash just before or after the rename. It may be nil.
func WriteFileAtomic(path string, data []byte, mode fs.FileMode, failpoint func(string)) error {
	if failpoint == nil {
		failpoint = func(string) {}
	}

	temp, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+TempMark)
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}

	err = WriteAndClose(temp, data, mode)
	if err == nil {
		failpoint("rename.before")
		err = Rename(temp.Name(), path) // Unlike os.Rename, this also makes the new name durable.
	}
	if err != nil {
		os.Remove(temp.Name())
		return fmt.Errorf("write %s: %w", path, err)
	}
	failpoint("rename.after")
	return nil
}

// WriteAndClose returns once data is on the disk. It closes f even if it fails.
func WriteAndClose(f *os.File, data []byte, mode fs.FileMode) error {
	defer f.Close() // for the early returns; the Close at the end reports its error

	if _, err := f.Write(data); err != nil {
		return err
	}
	if err := setMode(f, mode); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	return f.Close()
}

// SyncFile returns once the content of a file is on the disk.
func SyncFile(path string) error {
	f, err := os.OpenFile(path, syncAccess, 0)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// Remove deletes a file durably.
func Remove(path string) error {
	if err := os.Remove(path); err != nil {
		return err
	}
	return SyncFolder(filepath.Dir(path))
}

// Lock creates the file at path if needed, and waits until no other process holds a lock on it.
// The lock also ends with the process. Lock fails if path is a link that leaves its folder.
func Lock(path string) (unlock func(), err error) {
	folder, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	defer folder.Close()

	f, err := folder.OpenFile(filepath.Base(path), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := lockFile(f); err != nil {
		f.Close()
		return nil, err
	}
	return func() { f.Close() }, nil
}

// SweepTemp removes the temporary files that a crash left in dir.
// Call it only if nobody else writes to dir, because it would also remove a file that is still being written.
func SweepTemp(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		name := entry.Name()
		temporary := strings.HasPrefix(name, ".") && strings.Contains(name, TempMark)
		if temporary && entry.Type().IsRegular() {
			err = errors.Join(err, os.Remove(filepath.Join(dir, name)))
		}
	}
	return err
}

// MakeFolder durably creates a folder that only this account can enter. An existing folder is not an error.
func MakeFolder(path string) error {
	err := makePrivateDir(path)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return SyncFolder(filepath.Dir(path))
}
