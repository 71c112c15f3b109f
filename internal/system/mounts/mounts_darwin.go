package mounts

import "golang.org/x/sys/unix"

// Points returns the folders at which file systems are mounted. After a failure, it returns none, not even "/".
func Points() (paths []string) {
	count, err := unix.Getfsstat(nil, unix.MNT_NOWAIT)
	if err != nil {
		return nil
	}
	mounts := make([]unix.Statfs_t, count)
	if count, err = unix.Getfsstat(mounts, unix.MNT_NOWAIT); err != nil {
		return nil
	}

	for _, mount := range mounts[:min(count, len(mounts))] {
		paths = append(paths, unix.ByteSliceToString(mount.Mntonname[:]))
	}
	return paths
}
