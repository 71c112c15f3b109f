package statedir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"pace-node/internal/system/durable"
)

// DiskSpace returns the disk space of the directory's file system.
func (d *Dir) DiskSpace() (durable.DiskSpace, error) {
	space, err := durable.SpaceOf(d.path)
	if d.diskError("space") != nil { // A test simulates a full disk.
		space.Free = 0
	}
	return space, err
}

// Lost returns an error if the directory was removed or replaced while this process used it.
// It also returns an error if one of three files is gone: the lock, the machine's private key, or the record that says
// which fleet the machine is in.
func (d *Dir) Lost() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lock == nil { // After Close, this process no longer uses the directory.
		return nil
	}

	const directoryItself = ""
	for _, name := range []string{directoryItself, LockFile, KeyFile, RecordFile} {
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
	Absent    bool              // no node has run there yet
	Denied    bool              // this account may not look
	Err       error             // why a node would refuse to start
	DiskSpace durable.DiskSpace // of the nearest folder that exists

	Established bool // the machine is in a fleet for good
}

// Examine checks a state directory as a node would, but does not lock or change it.
func Examine(path string) Health {
	record, _, err := Peek(path) // Peek also checks the key.
	health := Health{Absent: errors.Is(err, ErrEmpty), Denied: errors.Is(err, fs.ErrPermission)}
	if !health.Absent && !health.Denied {
		health.Err = err
	}

	health.Established = record.Established
	health.DiskSpace, _ = durable.SpaceOf(path) // Its Size is 0 if it is unknown.
	return health
}
