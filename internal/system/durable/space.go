package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
)

// DiskSpace is the disk space of a file system, in bytes. It is zero if unknown.
type DiskSpace struct {
	Free, Size uint64
	NoInodes   bool // no file can be created, however many bytes are free
}

// SpaceOf returns the disk space of the file system that holds path, or that would hold it if it existed.
func SpaceOf(path string) (DiskSpace, error) {
	space, err := diskSpace(path)
	if parent := filepath.Dir(path); errors.Is(err, fs.ErrNotExist) && parent != path {
		return SpaceOf(parent)
	}
	return space, err
}

// String says what is free.
func (s DiskSpace) String() string {
	free := fmt.Sprintf("%d MiB of %d MiB are free", s.Free>>20, s.Size>>20)
	if s.NoInodes {
		free += ", but no inodes, so no file can be created"
	}
	return free
}

// Low reports whether the free space is below a threshold: 64 MiB or a tenth of the disk, whichever is less.
// A disk without free inodes is low too.
func (s DiskSpace) Low() bool { return s.NoInodes || s.Free < s.threshold() }

// StillLow is Low for a disk that was low before. Its threshold is 50% higher, so that a warning does not flap.
func (s DiskSpace) StillLow() bool { return s.NoInodes || s.Free < s.threshold()+s.threshold()/2 }

func (s DiskSpace) threshold() uint64 { return min(64<<20, s.Size/10) }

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
