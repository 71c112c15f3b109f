//go:build unix

package power

import (
	"errors"
	"syscall"
)

// isDiskError reports whether writes were lost.
func isDiskError(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// systemFolders returns the folders whose disks are no data disks.
func systemFolders() []string { return []string{"/", "/boot", "/boot/efi", "/etc", "/usr", "/var"} }

// volumeOf returns the argument of flushVolume for a folder. Any path stands for its file system.
// The last slash keeps a user's link from making root open a device.
func volumeOf(folder string) string { return folder + "/" }
