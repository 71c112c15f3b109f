package statedir

import "golang.org/x/sys/unix"

// MountPoints returns the folders at which file systems are mounted.
func MountPoints() (paths []string) {
	count, _ := unix.Getfsstat(nil, unix.MNT_NOWAIT)
	mounts := make([]unix.Statfs_t, max(count, 0))
	_, _ = unix.Getfsstat(mounts, unix.MNT_NOWAIT) // After a failure, the names are empty.
	for _, mount := range mounts {
		paths = append(paths, unix.ByteSliceToString(mount.Mntonname[:]))
	}
	return paths
}
