//go:build e2e && nightly

package powercut

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"pace-node/test/lab"
)

// These are from linux/ext4.h.
const (
	ext4Shutdown = 0x8004587d // EXT4_IOC_SHUTDOWN
	noLogFlush   = 2          // EXT4_GOING_FLAGS_NOLOGFLUSH: write neither the data nor the journal
)

var errForeignMount = errors.New("it is not on this disk's loop device")

// disk is an ext4 file system on a loop device. Only its host sees it, so no other machine's syncfs flushes it.
// The mount and the loop device end with the host, even if the test is killed.
type disk struct {
	t     *testing.T
	host  *lab.Host
	image string
	dir   string // where the host mounts it
}

func newDisk(t *testing.T, host *lab.Host, dir string) *disk {
	// The image is in memory, so that a flush does not wait for this computer's own disk.
	memory := lab.TempDir(t)
	host.Mount("tmpfs", memory, "")

	d := &disk{t: t, host: host, image: memory + "/image", dir: dir}
	host.Run("mkfs.ext4", "-q", d.image, "4G")
	d.mount()
	return d
}

// mount turns off the writes that ext4 makes unasked, because they would hide a missing flush.
func (d *disk) mount() {
	const options = "loop,commit=600,noauto_da_alloc,noinit_itable,noatime"
	d.host.Run("mount", "--no-mtab", "-t", "ext4", "-o", options, d.image, d.dir)
}

// path returns a path by which the test reaches a file of the disk from outside the host.
func (d *disk) path(name string) string {
	return filepath.Join(fmt.Sprintf("/proc/%d/root", d.host.Thread), d.dir, name)
}

// read returns "" for a file that is missing.
func (d *disk) read(name string) string {
	data, err := os.ReadFile(d.path(name))
	if !errors.Is(err, os.ErrNotExist) {
		lab.Check(d.t, err)
	}
	return string(data)
}

// cutPower loses all that was not flushed, and mounts the disk again.
func (d *disk) cutPower() {
	lab.Check(d.t, d.shutDown())

	// A process that another test has just forked may hold our descriptors for a moment.
	lab.Until(d.t, "the disk is unmounted", func() (bool, any) {
		err := d.host.Do(func() error { return unix.Unmount(d.dir, 0) })
		return err == nil, err
	})
	d.mount()
}

// shutDown stops the file system at once.
//
// The ioctl stops whichever file system it gets, even this computer's root. So it gets only the descriptor that has
// been verified. A path could lead elsewhere by then.
func (d *disk) shutDown() error {
	return d.host.Do(func() error {
		folder, err := os.Open(d.dir)
		if err != nil {
			return err
		}
		defer folder.Close()

		if !d.holds(folder) {
			return fmt.Errorf("refusing to shut down %s: %w", d.dir, errForeignMount)
		}
		return unix.IoctlSetPointerInt(int(folder.Fd()), ext4Shutdown, noLogFlush)
	})
}

// holds reports whether an open folder is on a loop device that has this disk's image. Call it inside the host.
func (d *disk) holds(folder *os.File) bool {
	var stat unix.Stat_t
	if err := unix.Fstat(int(folder.Fd()), &stat); err != nil {
		return false
	}
	image, err := filepath.EvalSymlinks(d.image)
	if err != nil {
		return false
	}

	backing, err := os.ReadFile(deviceFolder(stat) + "/loop/backing_file")
	return err == nil && string(backing) == image+"\n"
}

// deviceFolder returns where the kernel describes the block device that a file is on.
func deviceFolder(file unix.Stat_t) string {
	return fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(file.Dev), unix.Minor(file.Dev))
}

// countWrites starts to count the write requests that reach the device. The result returns their number so far.
func (d *disk) countWrites() func() int {
	const writesField = 4 // see Documentation/block/stat.rst in Linux

	var stat unix.Stat_t
	lab.Check(d.t, unix.Stat(d.path("."), &stat))
	total := func() int {
		text, err := os.ReadFile(deviceFolder(stat) + "/stat")
		lab.Check(d.t, err)
		writes, err := strconv.Atoi(strings.Fields(string(text))[writesField])
		lab.Check(d.t, err)
		return writes
	}

	start := total()
	return func() int { return total() - start }
}

// Both foreign mounts belong to this test, so it does no harm even if shutDown accepts them.
func TestForeignMountsAreRefused(t *testing.T) {
	t.Parallel()
	host := lab.NewHost(t)
	own := newDisk(t, host, host.Dir)

	for name, cover := range map[string]func(){
		"another loop device": func() { newDisk(t, host, own.dir) },
		"no loop device":      func() { host.Mount("tmpfs", own.dir, "") },
	} {
		cover()
		if err := own.shutDown(); !errors.Is(err, errForeignMount) {
			t.Fatalf("a mount with %s was not refused: %v", name, err)
		}
		host.Run("touch", own.dir+"/still-writable")
		host.Run("umount", "--no-mtab", "--lazy", own.dir)
	}

	lab.Check(t, own.shutDown())
	if err := os.WriteFile(own.path("late"), nil, 0o600); !errors.Is(err, unix.EIO) {
		t.Errorf("a write after the shutdown returned %v, want an I/O error", err)
	}
}

// This is the control. If a cut lost nothing, TestPowerCuts could not notice a missing flush.
func TestCutLosesOnlyWhatWasNotFlushed(t *testing.T) {
	t.Parallel()
	host := lab.NewHost(t)
	d := newDisk(t, host, host.Dir)

	// Retry, because any program on this computer can flush all disks with sync(2).
	lab.Until(t, "a cut loses what was not flushed", func() (bool, any) {
		host.Run("sh", "-ec", `cd "$0"; rm -f unflushed flushed renamed
			printf text >unflushed
			printf text >flushed; sync flushed .
			mv flushed renamed`, d.dir)
		d.cutPower()

		if d.read("flushed")+d.read("renamed") != "text" {
			t.Fatal("the cut has lost a file that was flushed")
		}
		return d.read("unflushed") == "" && d.read("renamed") == "", host.Run("ls", "-l", d.dir)
	})
}
