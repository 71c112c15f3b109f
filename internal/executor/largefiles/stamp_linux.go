package largefiles

import (
	"errors"

	"golang.org/x/sys/unix"
)

// IsOpenForWriting reports whether any process can still write to a file, through a descriptor or a mapping.
// Linux grants no read lease on such a file. NFS may refuse leases on other files too, which only costs a copy.
func IsOpenForWriting(path string) bool {
	file, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return true
	}
	defer unix.Close(file)

	_, err = unix.FcntlInt(uintptr(file), unix.F_SETLEASE, unix.F_RDLCK)
	if err == nil { // A child that is being forked would keep the lease, so end it at once.
		_, _ = unix.FcntlInt(uintptr(file), unix.F_SETLEASE, unix.F_UNLCK)
	}
	return errors.Is(err, unix.EAGAIN)
}
