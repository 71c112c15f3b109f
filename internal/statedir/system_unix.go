//go:build !windows

package statedir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// SyncFolder makes the names in a folder durable.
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
	source, target := filepath.Dir(from), filepath.Dir(to)
	if source == target {
		return SyncFolder(target)
	}
	return cmp.Or(SyncFolder(target), SyncFolder(source))
}

func setMode(f *os.File, mode fs.FileMode) error { return f.Chmod(mode) }

func makePrivateDir(path string) error {
	if err := os.Mkdir(path, dirMode); err != nil {
		return err
	}
	return os.Chmod(path, dirMode) // The umask may have removed the owner's rights.
}

func checkPath(path string, k kind) error {
	info, err := os.Lstat(path)
	if err != nil {
		return err
	}
	mode, quoted := info.Mode(), shellQuote(path)
	detail := fmt.Sprintf("mode %04o", mode.Perm())
	owner, self := int(info.Sys().(*syscall.Stat_t).Uid), os.Geteuid()

	switch {
	case k == kindParent:
		if mode&0o002 != 0 && mode&fs.ModeSticky == 0 {
			return writableByOthers(path+", the parent of the state directory,", detail, "chmod o-w "+quoted)
		}
	case mode&fs.ModeSymlink != 0:
		return unsafeLink(path)
	case k == kindDir && !mode.IsDir(), k != kindDir && !mode.IsRegular():
		return wrongType(path)
	case owner != self:
		return refuse(ErrUnsafe, fmt.Sprintf("%s belongs to user %d, but the node runs as user %d", path, owner, self),
			fmt.Sprintf("sudo chown -R %d %s # or use another --state-dir", self, quoted))
	case mode&0o022 != 0:
		return writableByOthers(path, detail, "chmod go-w "+quoted)
	case k == kindSecret && mode&0o077 != 0:
		return readableByOthers(path, detail, "chmod 600 "+quoted)
	}
	return nil
}

// openLock opens and locks a file, or returns ErrInUse. The lock ends with the process.
func openLock(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW|unix.O_NONBLOCK, fileMode)
	if err != nil {
		return nil, err
	}
	if err = cmp.Or(unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB), f.Chmod(fileMode)); err == nil {
		return f, nil
	}
	f.Close()
	if errors.Is(err, unix.EWOULDBLOCK) {
		return nil, ErrInUse
	}
	return nil, fmt.Errorf("lock %s: %w", path, err)
}

func diskSpace(path string) (DiskSpace, error) {
	var s unix.Statfs_t
	err := unix.Statfs(path, &s)
	return DiskSpace{Free: uint64(s.Bavail) * uint64(s.Bsize), Size: uint64(s.Blocks) * uint64(s.Bsize)}, err
}

func isFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

func isReadOnly(err error) bool { return errors.Is(err, unix.EROFS) }
