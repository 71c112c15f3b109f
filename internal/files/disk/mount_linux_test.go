package disk_test

import (
	"errors"
	"os"
	"runtime"
	"strings"
	"syscall"
	"testing"
)

// mount mounts something that only the test's own goroutine sees.
func (m *machine) mount(source, path, kind string, flags uintptr, options string) {
	m.t.Helper()
	runtime.LockOSThread() // Never unlocked, so the thread and its mounts end with the test.
	if err := syscall.Unshare(syscall.CLONE_NEWNS); err != nil {
		m.t.Skip("needs root:", err)
	}
	check(m.t, syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, ""))
	check(m.t, syscall.Mount(source, m.Root+path, kind, flags, options))
	m.t.Cleanup(func() { syscall.Unmount(m.Root+path, 0) })
}

// Containers mount /etc/hosts and /etc/resolv.conf in this way.
func TestMountPointIsAClearError(t *testing.T) {
	m := newMachine(t)
	check(t, m.write(keys, "ours")) // control
	m.mount(m.Root+"/etc/shadow", keys, "", syscall.MS_BIND, "")

	for _, err := range []error{m.write(keys, "newer"), m.Remove(t.Context(), keys)} {
		if err == nil || !strings.Contains(err.Error(), "mount point") {
			t.Errorf("got %v", err)
		}
	}
	m.holdsOnly("/home/alice/.ssh", "authorized_keys")
	m.isUnharmed("/etc")
}

func TestFullAndReadOnlyDisksLeaveWholeFiles(t *testing.T) {
	const size = 256 << 10
	m := newMachine(t)
	m.mount("tmpfs", "/etc", "tmpfs", 0, "size=256k,mode=755")
	old := strings.Repeat("o", size/2)
	check(t, m.write("/etc/shop.conf", old)) // control

	fails := func(want error, text string) {
		t.Helper()
		for _, path := range []string{"/etc/shop.conf", "/etc/new.conf"} {
			if err := m.write(path, text); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", path, err, want)
			}
			m.has("/etc/shop.conf", old)
			m.holdsOnly("/etc", "shop.conf")
		}
	}
	fails(syscall.ENOSPC, strings.Repeat("n", size))

	check(t, syscall.Mount("", m.Root+"/etc", "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
	fails(syscall.EROFS, "new")
}

func TestFileIsSetAsideOnItsOwnMount(t *testing.T) {
	for name, mount := range map[string]func(*machine){
		"a full disk":  func(m *machine) { m.mount("tmpfs", "/etc", "tmpfs", 0, "size=4k,mode=755") },
		"a bind mount": func(m *machine) { m.mount(m.Root+"/etc", "/etc", "", syscall.MS_BIND, "") },
	} {
		t.Run(name, func(t *testing.T) {
			const path = "/etc/shop/db"
			m := newMachine(t)
			mount(m)
			check(t, m.write(path, "data"))

			if _, err := m.SetAside(path, func() error { return syscall.EIO }); !errors.Is(err, syscall.EIO) {
				t.Errorf("got %v", err)
			}
			for _, top := range []string{"", "/etc"} {
				if _, err := os.Lstat(m.Root + top + "/.pace-node-set-aside"); err == nil {
					t.Errorf("the failure has left a folder in %s/", top)
				}
			}

			place, err := m.SetAside(path, func() error { return m.Remove(t.Context(), path) })
			check(t, err)
			m.has(strings.TrimPrefix(place, m.Root), "data")
			m.holdsOnly("/etc/shop")
		})
	}
}
