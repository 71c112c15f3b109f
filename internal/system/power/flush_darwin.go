package power

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// localVolumes returns the mount point of each writable local file system.
func localVolumes() (paths []string) {
	// The first call counts the mounts, and the second one reads them. MNT_NOWAIT returns what the kernel remembers,
	// without asking any file system. So a network mount whose server is down cannot block the call.
	count, _ := unix.Getfsstat(nil, unix.MNT_NOWAIT)
	mounts := make([]unix.Statfs_t, max(count, 0))
	_, _ = unix.Getfsstat(mounts, unix.MNT_NOWAIT) // After an error, the entries stay zero, and the loop skips them.

	for _, m := range mounts {
		if m.Flags&unix.MNT_LOCAL != 0 && m.Flags&unix.MNT_RDONLY == 0 {
			paths = append(paths, unix.ByteSliceToString(m.Mntonname[:]))
		}
	}
	return paths
}

// flushVolume writes the cached data of the file system at path to its disk, and waits for that to finish.
// It does what sync_volume_np(3) does. Go cannot call that function without cgo.
func flushVolume(path string) error {
	// From <sys/fsctl.h>.
	const (
		syncVolume = 0x80044101 // FSIOC_SYNC_VOLUME
		fullSync   = 1 << 0     // also empty the drive's own cache
		wait       = 1 << 1
	)

	name, err := unix.BytePtrFromString(path)
	if err != nil {
		return err
	}
	flags := uint32(fullSync | wait)
	// Direct system calls are deprecated, but x/sys has no wrapper for fsctl.
	_, _, errno := unix.Syscall6(unix.SYS_FSCTL,
		uintptr(unsafe.Pointer(name)), syncVolume, uintptr(unsafe.Pointer(&flags)), 0, 0, 0)
	if errno != 0 {
		return errno
	}
	return nil
}
