package power

import (
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func TestFlushLeavesNetworkMountsAlone(t *testing.T) {
	const mountinfo = `21 1 8:2 / / rw shared:1 - ext4 /dev/sda2 rw
22 21 0:20 / /proc rw - proc proc rw
23 21 0:21 / /run rw - tmpfs tmpfs rw
24 21 8:1 / /boot/efi rw - vfat /dev/sda1 rw
25 21 8:2 /srv /bound rw - ext4 /dev/sda2 rw
26 23 8:17 / /run/media/my\040disk ro - xfs /dev/sdb1 rw
27 21 8:18 / /archive ro - ext4 /dev/sdb2 ro
28 21 0:40 / /home rw - nfs4 files:/home rw
29 28 8:19 / /home/scratch rw - ext4 /dev/sdb3 rw
30 21 0:41 / /home2 rw - zfs tank/home rw
31 21 8:20 / /covered rw - ext4 /dev/sdb4 rw
32 31 0:42 / /covered rw - fuse.sshfs files: rw
33 21 8:33 / /iscsi rw - ext4 /dev/sdc1 rw
34 21 8:33 /data /srv/data rw - ext4 /dev/sdc1 rw
35 21 252:0 / /ceph rw - xfs /dev/rbd0 rw
`
	const utab = "SRC=/dev/sdc1 TARGET=/iscsi ROOT=/ OPTS=_netdev\nSRC=/dev/sda1 TARGET=/boot/efi ROOT=/ OPTS=user\n"

	got := chooseVolumes(parseMounts(mountinfo), networkDisks(utab))
	if want := []string{"/", "/boot/efi", "/run/media/my disk", "/home2"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFlushNamesADiskThatFailsOrHangs(t *testing.T) {
	t.Cleanup(abandoned.Clear)
	synctest.Test(t, func(t *testing.T) {
		flush := func(volume string) error {
			if volume == "/hung" {
				<-t.Context().Done()
			}
			return map[string]error{"/broken": syscall.EIO, "/private": syscall.EACCES}[volume]
		}

		if err := flushAll([]string{"/", "/private"}, flush); err != nil {
			t.Error(err)
		}
		for _, bad := range []string{"/broken", "/hung"} {
			if err := flushAll([]string{"/", bad}, flush); err == nil || !strings.Contains(err.Error(), bad) {
				t.Errorf("%s: got %v", bad, err)
			}
		}
	})
}

func TestOnlyADataDiskThatWasBadBeforeIsIgnored(t *testing.T) {
	t.Cleanup(abandoned.Clear)
	synctest.Test(t, func(t *testing.T) {
		volumes := []string{"/", "/dead", "/stuck", "/busy"}
		var busyFails atomic.Bool
		flush := func(volume string) error {
			switch volume {
			case "/dead":
				return syscall.EIO
			case "/stuck":
				<-t.Context().Done()
			case "/busy":
				time.Sleep(time.Minute)
				if busyFails.Swap(false) {
					return syscall.EIO
				}
			}
			return nil
		}
		needs := func(volume string) func() error {
			return func() error { return flushAll([]string{volume}, flush) }
		}

		// The test's own flush gets the error, after the change has begun.
		bad := testDisks(volumes, flush)
		busyFails.Store(true)
		if _, err := flushDespite(bad, volumes, flush, needs("/")); err == nil {
			t.Error("a disk that has failed during the change is ignored")
		}

		ignored, err := flushDespite(bad, volumes, flush, needs("/"))
		if err != nil || !slices.Equal(ignored, []string{"/dead", "/stuck"}) {
			t.Errorf("got %q, %v", ignored, err)
		}
		for _, needed := range ignored {
			if _, err := flushDespite(bad, volumes, flush, needs(needed)); err == nil {
				t.Errorf("%s is ignored, although it is needed", needed)
			}
		}
	})
}

func TestAFolderIsOnDiskOnlyIfItsOwnVolumeWasFlushed(t *testing.T) {
	t.Cleanup(abandoned.Clear)
	own, other := t.TempDir(), "/proc"
	for name, c := range map[string]struct {
		volumes  []string
		err      error
		takes    time.Duration
		isOnDisk bool
	}{
		"flushed":       {volumes: []string{other, own}, isOnDisk: true},
		"not listed":    {volumes: []string{other}},
		"not permitted": {volumes: []string{own}, err: syscall.EACCES},
		"failed":        {volumes: []string{own}, err: syscall.EIO},
		"slow":          {volumes: []string{own}, takes: time.Minute},
	} {
		abandoned.Clear()
		synctest.Test(t, func(t *testing.T) {
			_, isOnDisk := testDisksFor(own, c.volumes, func(string) error {
				select {
				case <-time.After(c.takes):
				case <-t.Context().Done():
				}
				return c.err
			})
			if isOnDisk != c.isOnDisk {
				t.Errorf("%s: got %v", name, isOnDisk)
			}
		})
	}
}

func TestSyncfsStandsInForFsyncOnlyWhereItIsAsGood(t *testing.T) {
	for release, want := range map[string]bool{
		"4.18.0-553.el8_10.x86_64": false, "5.4.0-200-generic": false, "unknown": false,
		"5.8.0": true, "5.14.0-427.el9": true, "6.1.0-28-amd64": true,
	} {
		if got := syncfsIsLikeFsync(unix.XFS_SUPER_MAGIC, release); got != want {
			t.Errorf("%s: got %v", release, got)
		}
	}
	if syncfsIsLikeFsync(unix.FUSE_SUPER_MAGIC, "6.1.0") {
		t.Error("FUSE counts as flushed")
	}
}
