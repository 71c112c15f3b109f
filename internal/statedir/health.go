package statedir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// DiskSpace is the disk space of a file system, in bytes. It is zero if unknown.
type DiskSpace struct{ Free, Size uint64 }

// Low reports whether less than 64 MiB, or a tenth of a small disk, is free.
// If space was low before, the threshold is 50% higher, so that the warning does not flap.
func (s DiskSpace) Low(wasLow bool) bool {
	threshold := min(64<<20, s.Size/10)
	if wasLow {
		threshold += threshold / 2
	}
	return s.Free < threshold
}

// DiskSpace returns the disk space of the directory's file system.
func (d *Dir) DiskSpace() (DiskSpace, error) {
	space, err := diskSpace(d.path)
	if d.diskError("space") != nil {
		space.Free = 0
	}
	return space, err
}

// Lost returns an error if the directory, the key or the record was removed or replaced since Load.
func (d *Dir) Lost() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lock == nil {
		return nil
	}

	for _, name := range []string{"", LockFile, KeyFile, RecordFile} {
		if _, err := os.Lstat(d.file(name)); errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s was removed", d.file(name))
		}
	}

	// A copy that was put in the directory's place has the same names, but is not locked.
	locked, err := d.lock.Stat()
	if err != nil {
		return err
	}
	current, err := os.Lstat(d.file(LockFile))
	if err != nil {
		return err
	}
	if !os.SameFile(locked, current) {
		return fmt.Errorf("%s was replaced while the node was running", d.path)
	}
	return nil
}

// Health is the result of Examine.
type Health struct {
	Absent    bool      // no node has run there yet
	Denied    bool      // this account may not look
	Err       error     // why a node would refuse to start
	DiskSpace DiskSpace // of the nearest folder that exists
}

// Examine checks a state directory as a node would, but does not lock or change it.
func Examine(path string) Health {
	_, _, err := Peek(path)
	health := Health{Absent: errors.Is(err, ErrEmpty), Denied: errors.Is(err, fs.ErrPermission)}
	if !health.Absent && !health.Denied {
		health.Err = err
	}

	for !exists(path) && filepath.Dir(path) != path {
		path = filepath.Dir(path)
	}
	health.DiskSpace, _ = diskSpace(path)
	return health
}
