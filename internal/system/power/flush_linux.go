package power

import (
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// The types of local file systems. diskTypes are flushed. virtualTypes are not, but a path may safely lead through one.
// Any other type may hang, because it may need the network or a program, as NFS and FUSE do.
var (
	diskTypes = []string{
		"bcachefs", "btrfs", "exfat", "ext2", "ext3", "ext4", "f2fs", "hfsplus", "jffs2", "jfs", "msdos", "nilfs2",
		"ntfs", "ntfs3", "reiserfs", "ubifs", "vfat", "xfs", "zfs",
	}
	virtualTypes = []string{"autofs", "devtmpfs", "overlay", "ramfs", "tmpfs"}
)

// unescapePath undoes the escapes in the kernel's and libmount's tables.
var unescapePath = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace

// mount is a line of /proc/self/mountinfo; see proc_pid_mountinfo(5).
type mount struct {
	device   string // major:minor, the same for all mounts of one file system
	path     string
	fsType   string
	source   string // such as /dev/sda1
	readOnly bool   // the whole file system is read-only, and not only this mount of it
}

// parseMounts reads lines such as this one, which has the device, the path, the type, the source and the options:
//
//	36 35 8:1 / /data rw,noatime shared:1 - ext4 /dev/sda1 rw,errors=continue
func parseMounts(mountinfo string) (mounts []mount) {
	for line := range strings.Lines(mountinfo) {
		ofMount, ofFileSystem, _ := strings.Cut(line, " - ")
		left := strings.Fields(ofMount)
		right := strings.Fields(ofFileSystem)
		if len(left) < 5 || len(right) < 2 {
			continue
		}

		options := strings.Split(right[len(right)-1], ",")
		mounts = append(mounts, mount{
			device: left[2], path: unescapePath(left[4]), fsType: right[0], source: right[1],
			readOnly: options[0] == "ro",
		})
	}
	return mounts
}

// networkDisks returns the paths that were mounted with the option _netdev, such as iSCSI disks.
// The kernel does not know that option, so it comes from libmount's table. utab is the text of that table.
func networkDisks(utab string) (paths []string) {
	for line := range strings.Lines(utab) {
		for field := range strings.FieldsSeq(line) {
			if path, found := strings.CutPrefix(field, "TARGET="); found && strings.Contains(line, "_netdev") {
				paths = append(paths, unescapePath(path))
			}
		}
	}
	return paths
}

func localVolumes() []string {
	return chooseVolumes(parseMounts(readFile("/proc/self/mountinfo")), networkDisks(readFile("/run/mount/utab")))
}

// chooseVolumes returns a path on each writable local file system. No path leads through a mount that may hang.
// The root file system is always chosen, because nothing works anyway if it hangs.
func chooseVolumes(mounts []mount, networkDisks []string) []string {
	onNetwork := map[string]bool{} // by device, because a disk may be mounted in several places
	for _, m := range mounts {
		// nbd is a network block device, and rbd is a Ceph block device.
		isRemote := strings.HasPrefix(m.source, "/dev/nbd") || strings.HasPrefix(m.source, "/dev/rbd")
		if isRemote || slices.Contains(networkDisks, m.path) {
			onNetwork[m.device] = true
		}
	}

	// Mark the root file system as chosen, and find the other mounts that may hang.
	chosen := map[string]bool{} // the devices that have a path in the result
	var mayHang []string
	for _, m := range mounts {
		isLocal := slices.Contains(diskTypes, m.fsType) || slices.Contains(virtualTypes, m.fsType)
		if m.path == "/" {
			chosen[m.device] = true
		} else if !isLocal || onNetwork[m.device] {
			mayHang = append(mayHang, m.path)
		}
	}

	// Choose one mount of each writable disk. Opening a path below a mount that hangs would hang too.
	volumes := []string{"/"}
	for _, m := range mounts {
		isAtOrBelow := func(folder string) bool { return strings.HasPrefix(m.path+"/", folder+"/") }
		reachable := !slices.ContainsFunc(mayHang, isAtOrBelow)
		writableDisk := slices.Contains(diskTypes, m.fsType) && !m.readOnly
		if writableDisk && reachable && !chosen[m.device] {
			chosen[m.device] = true
			volumes = append(volumes, m.path)
		}
	}
	return volumes
}

// flushVolume writes the cached data of the file system at path to its disk.
func flushVolume(path string) error {
	// The flags lack O_DIRECTORY, because a single file can be mounted too.
	// If that file is a named pipe, O_NONBLOCK keeps Open from waiting for a writer.
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return unix.Syncfs(fd)
}

// holds reports whether a flush of volume writes folder. It may wrongly say no, as for a subvolume of btrfs.
func holds(volume, folder string) bool {
	var v, f unix.Stat_t
	return unix.Stat(volume, &v) == nil && unix.Stat(folder, &f) == nil && v.Dev == f.Dev
}

// flushIsLikeFsync reports whether a flush of folder's file system gives all that an fsync of each file would.
func flushIsLikeFsync(folder string) bool {
	var fs unix.Statfs_t
	var system unix.Utsname
	if unix.Statfs(folder, &fs) != nil || unix.Uname(&system) != nil {
		return false
	}
	return syncfsIsLikeFsync(uint32(fs.Type), unix.ByteSliceToString(system.Release[:]))
}

// syncfsIsLikeFsync is false before Linux 5.8, whose syncfs hides lost writes. It is also false for all but the usual
// file systems, because some, such as FUSE, do not pass syncfs on.
func syncfsIsLikeFsync(fsType uint32, release string) bool {
	var major, minor int
	_, _ = fmt.Sscanf(release, "%d.%d", &major, &minor) // An unknown release counts as old.
	usual := []uint32{unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC}
	return slices.Contains(usual, fsType) && slices.Compare([]int{major, minor}, []int{5, 8}) >= 0
}
