//go:build e2e

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// As process 1, the program reaps orphans and stops cleanly. It also follows the container's host name.
func TestProcessOneOfAContainer(t *testing.T) {
	t.Parallel()
	n := newLAN(t, 1).hosts[0].newNode(t, "container")
	helper := filepath.Join(t.TempDir(), "helper")
	const script = `#!/bin/sh
sleep 600 &
hostname renamed
echo '{"configuration":{"ran":"yes"}}'
`
	if err := os.WriteFile(helper, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	n.cmd = n.inside(binary, "--state-dir="+n.dir, "--admin-listen=", "--provision-helper="+helper)
	n.cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS}
	n.log.takes(n.cmd)
	n.done = make(chan struct{})
	if err := n.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() { n.cmd.Wait(); close(n.done) }()

	n.configured("ran", "yes")
	until(t, "the helper's child is reaped", func() (bool, string) {
		files, _ := filepath.Glob("/proc/[0-9]*/stat")
		for _, file := range files {
			stat, _ := os.ReadFile(file)
			f := strings.Fields(string(stat)) // pid, (program), state, parent
			if len(f) > 3 && f[3] == fmt.Sprint(n.cmd.Process.Pid) && (f[1] == "(sleep)" || f[1] == "(helper)") {
				return false, string(stat)
			}
		}
		return true, ""
	})
	until(t, "the fleet has the new host name", func() (bool, string) {
		out, _ := n.verb("--cluster-status", "--json")
		return strings.Contains(out, `"renamed"`), out
	})
	n.stop()
	if !n.cmd.ProcessState.Success() {
		t.Errorf("after SIGTERM: %v", n.cmd.ProcessState)
	}
}
