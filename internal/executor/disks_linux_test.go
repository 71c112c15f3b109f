//go:build nightly

package executor_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"pace-node/internal/executor"
	"pace-node/internal/format/messages"
	"pace-node/internal/system/power"
)

// inOwnMounts runs the test again in a mount namespace, and reports whether this is that run.
// Every node flushes every disk that it sees, so no other test may see a failed one.
func inOwnMounts(t *testing.T) bool {
	const marker = "TEST_HAS_OWN_MOUNTS"
	if os.Getenv(marker) != "" {
		return true
	}
	if err := exec.Command("unshare", "--mount", "sh", "-c", "losetup --find && mkfs.ext4 -V").Run(); err != nil {
		t.Skip("needs root, a loop device and mkfs.ext4:", err)
	}
	child := exec.Command("unshare", "--mount", os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), marker+"=1")
	if output, err := child.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return false
}

// mountDisk mounts a new disk at path. After fail, each flush of that disk reports an error.
func mountDisk(t *testing.T, path string) (fail func()) {
	const script = `truncate -s 8M "$0" && mkfs.ext4 -q "$0" && mkdir "$1" && mount -o loop "$0" "$1"`
	check(t, exec.Command("sh", "-c", script, filepath.Join(t.TempDir(), "image"), path).Run())
	t.Cleanup(func() { check(t, unix.Unmount(path, unix.MNT_DETACH)) })

	return func() {
		const shutDown, withoutFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN
		folder, err := os.Open(path)
		check(t, err)
		defer folder.Close()
		check(t, unix.IoctlSetPointerInt(int(folder.Fd()), shutDown, withoutFlush))
		if unix.Syncfs(int(folder.Fd())) == nil {
			t.Skip("this kernel reports no error for a disk that is shut down")
		}
	}
}

func TestDataDiskThatFailedEarlierOnlyWarns(t *testing.T) {
	if !inOwnMounts(t) {
		return
	}
	s := newServer(t)
	s.options.Power = power.System{}
	s.reboot()
	const onRoot, onOurs = "from: one, to: /etc/one", "from: one, to: /ours/one"
	failData, failOurs := mountDisk(t, s.root+"/data"), mountDisk(t, s.root+"/ours")
	failLate := mountDisk(t, s.root+"/late")
	warns := func(result any) {
		t.Helper()
		if text := fmt.Sprint(result); !strings.Contains(text, s.root+"/data") {
			t.Errorf("no warning in %s", text)
		}
	}

	failData()
	warns(s.places(onRoot).SideEffects)
	warns(s.reverts(1, "from: two, to: /etc/one").SideEffects)
	warns(string(s.obeys(s.order(s.command("repair")), birch, messages.RunSucceeded).Output))

	// This disk fails during the attempt.
	check(t, s.start(s.list(s.key, nil, onRoot)))
	failLate()
	if status, _ := s.Finish(t.Context(), online, func(executor.Status) {}); status.Phase != messages.Failed {
		t.Errorf("got %+v", status)
	}

	// This disk holds a listed file.
	s.places(onOurs) // control
	failOurs()
	check(t, s.start(s.list(s.key, nil, onOurs)))
	if status, _ := s.Finish(t.Context(), online, func(executor.Status) {}); status.Phase != messages.Failed {
		t.Errorf("got %+v", status)
	}
}
