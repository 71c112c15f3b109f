package disk

import (
	"errors"
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// checkVolume refuses a volume that ignores ownership, as external disks do by default.
// Each user counts as the owner of its files. Only root sees the stored owner, so a file's access looks right to us.
func checkVolume(file *os.File) error {
	var volume unix.Statfs_t
	if err := unix.Fstatfs(int(file.Fd()), &volume); err != nil {
		return err
	}
	if volume.Flags&unix.MNT_IGNORE_OWNERSHIP != 0 {
		return errors.New("others could read its secret, because its volume ignores ownership; " +
			"place it on another volume, or run: sudo diskutil enableOwnership VOLUME")
	}
	return nil
}

// readMacACL returns the answer for checkMacACL.
func readMacACL(file *os.File) ([]byte, error) {
	request := unix.Attrlist{Bitmapcount: unix.ATTR_BIT_MAP_COUNT, Commonattr: unix.ATTR_CMN_EXTENDED_SECURITY}
	answer := make([]byte, 4096) // An ACL has at most 128 entries of 24 bytes.
	_, _, errno := syscall.Syscall6(syscall.SYS_FGETATTRLIST, file.Fd(),
		uintptr(unsafe.Pointer(&request)), uintptr(unsafe.Pointer(&answer[0])), uintptr(len(answer)), 0, 0)
	switch errno {
	case 0:
		return answer, nil
	case syscall.EINVAL, syscall.ENOTSUP: // The volume has no ACLs.
		return nil, nil
	}
	return nil, errno
}
