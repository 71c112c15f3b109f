package executor

// A setting such as PrivateTmp= gives the root unit mounts of its own. A file that it placed, or a disk that a script
// mounted, would then be missing on the machine. This file finds that out from the mounts, whatever the setting is.

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"pace-node/internal/executor/trust"
)

// checkMounts fails unless this process has the mounts of systemd, which is its parent.
// In a container, those are the container's mounts.
func checkMounts() error {
	own := firstMountID(os.Getpid())
	if own != "" && own == firstMountID(os.Getppid()) {
		return nil
	}
	return fmt.Errorf("%s sees other mounts than the machine; remove settings such as PrivateTmp= or ProtectHome= "+
		"from %s, and run there: sudo systemctl daemon-reload && sudo systemctl restart %[1]s",
		trust.ServiceUnit, settingsFiles())
}

// firstMountID identifies the mount namespace of a process, because no two namespaces have a mount with the same id.
// Unlike /proc/PID/ns/mnt, it needs no capability. It is "" if the process is hidden. See proc_pid_mountinfo(5).
func firstMountID(pid int) string {
	table, _ := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", pid))
	id, _, _ := strings.Cut(string(table), " ")
	return id
}

// settingsFiles names the root unit's drop-ins, or else its own file.
func settingsFiles() string {
	show := func(property string) string {
		value, _ := exec.Command("systemctl", "show", "--value", "--property="+property, trust.ServiceUnit).Output()
		return strings.Join(strings.Fields(string(value)), " or ")
	}
	return cmp.Or(show("DropInPaths"), show("FragmentPath"), "its drop-ins")
}
