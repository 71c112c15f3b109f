//go:build !windows

package statedir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"pace-node/internal/machine/host"
	"pace-node/internal/util/display"

	"golang.org/x/sys/unix"
)

// checkPath returns ErrUnsafe if a path's type, owner or mode is wrong for its kind (see permissions.go).
// The first case that matches decides, so kindParent and kindOwned skip the later checks.
func checkPath(path string, want kind) error {
	info, err := os.Lstat(path)
	if err != nil {
		return err
	}

	const (
		worldWrite        = 0o002
		groupOrWorldWrite = 0o022
		groupOrWorldAny   = 0o077
		rootUID           = 0
	)
	mode := info.Mode()
	owner := int(info.Sys().(*syscall.Stat_t).Uid)
	self := os.Geteuid()
	quoted := display.Argument(path)
	detail := fmt.Sprintf("mode %04o", mode.Perm())

	switch {
	case want == kindParent:
		// Whoever can write to the parent can rename the state directory. Refuse a parent that everybody can write to;
		// its owner and its group are not checked. A sticky folder such as /tmp is safe: there, users cannot rename
		// each other's entries.
		if mode&worldWrite != 0 && mode&fs.ModeSticky == 0 {
			return writableByOthers(path+", the parent of the state directory,", detail, "chmod +t "+quoted)
		}
	case owner != self && owner != rootUID:
		return foreign(fmt.Sprintf("%s belongs to user %d", path, owner),
			fmt.Sprintf("sudo mv %s %s # only if nothing else uses it; or run this as that user",
				quoted, display.Argument(path+".foreign")))
	case want == kindOwned:
		return nil // For this kind, only the owner matters.
	case mode&fs.ModeSymlink != 0:
		return unsafeLink(path)
	case want == kindDir && !mode.IsDir(), want != kindDir && !mode.IsRegular():
		return wrongType(path)
	case owner != self: // An earlier case has refused every other owner but root.
		return host.WithFix(ErrUnsafe, fmt.Sprintf("%s belongs to root, but the node runs as user %d", path, self),
			fmt.Sprintf("sudo chown -R %d %s # only if nothing else uses it; or use another --state-dir",
				self, quoted))
	case mode&groupOrWorldWrite != 0:
		return writableByOthers(path, detail, "chmod go-w "+quoted)
	case want == kindSecret && mode&groupOrWorldAny != 0:
		return readableByOthers(path, detail, "chmod 600 "+quoted)
	}
	return nil
}

// OpenLock opens and locks a file, or returns ErrInUse. The lock ends with the process.
func OpenLock(path string) (*os.File, error) {
	// Do not follow a link at path, and do not block if path is a special file.
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW|unix.O_NONBLOCK, fileMode)
	if err != nil {
		return nil, err
	}

	err = unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if err == nil {
		err = file.Chmod(fileMode) // The file may have existed with another mode.
	}
	if err == nil {
		return file, nil
	}

	file.Close()
	if errors.Is(err, unix.EWOULDBLOCK) {
		return nil, ErrInUse
	}
	return nil, fmt.Errorf("lock %s: %w", path, err)
}

func isReadOnly(err error) bool { return errors.Is(err, unix.EROFS) }

func writableByOthers(path, detail, command string) error {
	return host.WithFix(ErrUnsafe, fmt.Sprintf("%s can be written by others (%s)", path, detail),
		"Check that nobody changed it, then run: "+command)
}
