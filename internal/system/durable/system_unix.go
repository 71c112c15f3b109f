//go:build !windows

package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// SyncFolder flushes a folder's entries to disk, so that a new, renamed or deleted name survives a power cut.
// It does not flush the files' contents.
func SyncFolder(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}

// Rename moves a file or folder durably.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}

	// Sync the new name first, so that a power cut cannot lose both names.
	if err := SyncFolder(filepath.Dir(to)); err != nil {
		return err
	}
	if filepath.Dir(from) == filepath.Dir(to) {
		return nil
	}
	return SyncFolder(filepath.Dir(from))
}

// Replace moves a file whose move need not survive a power cut.
func Replace(from, to string) error { return os.Rename(from, to) }

// setMode exists so that Windows, which has no such modes, can do nothing instead.
func setMode(f *os.File, mode fs.FileMode) error { return f.Chmod(mode) }

func lockFile(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_EX) }

func makePrivateDir(path string) error {
	if err := os.Mkdir(path, 0o700); err != nil {
		return err
	}
	return os.Chmod(path, 0o700) // The umask may have removed the owner's rights.
}

func diskSpace(path string) (DiskSpace, error) {
	var stat unix.Statfs_t
	err := unix.Statfs(path, &stat)
	unit := blockSize(&stat)
	return DiskSpace{
		Free: uint64(stat.Bavail) * unit, Size: uint64(stat.Blocks) * unit,
		NoInodes: stat.Files > 0 && stat.Ffree == 0, // Files is 0 on a file system without a limit, such as Btrfs.
	}, err
}

// IsDiskFull reports whether err says that the disk, or the account's quota on it, is full.
func IsDiskFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// IsUnreadable reports whether err says that the disk has lost a file's content. No other error is a sign of damage.
func IsUnreadable(err error) bool { return errors.Is(err, unix.EIO) }

// syncAccess is how a file must be open for a sync.
const syncAccess = os.O_RDONLY
