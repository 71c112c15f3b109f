package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
)

// DiskSpace is the disk space of a file system, in bytes. It is zero if unknown.
type DiskSpace struct{ Free, Size uint64 }

// SpaceOf returns the disk space of the file system that holds path, or that would hold it if it existed.
func SpaceOf(path string) (DiskSpace, error) {
	space, err := diskSpace(path)
	if parent := filepath.Dir(path); errors.Is(err, fs.ErrNotExist) && parent != path {
		return SpaceOf(parent)
	}
	return space, err
}

// Low reports whether the free space is below a threshold: 64 MiB or a tenth of the disk, whichever is less.
// If space was low before, the threshold is 50% higher, so that the warning does not flap.
func (s DiskSpace) Low(wasLow bool) bool {
	threshold := min(64<<20, s.Size/10)
	if wasLow {
		threshold += threshold / 2
	}
	return s.Free < threshold
}

// Reserve returns the bytes that a bundle's large files leave free: 1 GiB or a tenth of the disk, whichever is less.
// The system, the bundle's scripts and a voter's log need that space.
func (s DiskSpace) Reserve() int64 { return int64(min(1<<30, s.Size/10)) }

// CheckRoom returns a *NoRoomError unless size more bytes fit into dir, and leave the reserve free.
// It returns nil if size is 0, or if the disk space is unknown.
func (s DiskSpace) CheckRoom(dir string, size int64) error {
	needed := size + s.Reserve()
	if size == 0 || s.Size == 0 || needed <= int64(s.Free) {
		return nil
	}
	return &NoRoomError{Dir: dir, Needed: needed, Free: int64(s.Free)}
}

// NoRoomError means that a bundle's large files do not fit on a disk.
type NoRoomError struct {
	Dir    string
	Needed int64 // bytes, including the reserve
	Free   int64 // bytes
}

func (e *NoRoomError) Error() string {
	const megabyte = 1_000_000
	neededMB := (e.Needed + megabyte - 1) / megabyte // Round up, so that freeing this much is enough.
	return fmt.Sprintf("not enough disk space: the bundle needs %d MB free in %s, but only %d MB are",
		neededMB, e.Dir, e.Free/megabyte)
}
