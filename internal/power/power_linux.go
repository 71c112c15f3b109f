package power

import (
	"os"
	"strings"
)

// isService reports whether systemd started this process as the unit that runs bundles.
func isService() bool {
	return os.Getppid() == 1 && strings.Contains(readFile("/proc/self/cgroup"), "/pace-node-bundle.service\n")
}

// rebootCommand behaves the same in all versions of systemd. Without the flag, version 257 refuses a forced reboot.
func rebootCommand() []string { return []string{"systemctl", "reboot", "--ignore-inhibitors"} }

// bootID includes the start time of process 1, because a system container reboots without a new kernel.
func bootID() string {
	const startTime = 19 // its index after the program's name; see proc_pid_stat(5)

	id := strings.TrimSpace(readFile("/proc/sys/kernel/random/boot_id"))
	stat := readFile("/proc/1/stat")
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	if isService() && len(fields) > startTime {
		id += "/" + fields[startTime]
	}
	return id
}

func pendingShutdown() string {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return ""
	}

	// While a program delays the shutdown, only logind knows of it.
	preparing := outputOf("busctl", "get-property", "org.freedesktop.login1", "/org/freedesktop/login1",
		"org.freedesktop.login1.Manager", "PreparingForShutdown") == "b true"
	if preparing || outputOf("systemctl", "is-system-running") == "stopping" {
		return "now"
	}

	// Read this last. A shutdown that is scheduled for tonight must not hide one that has begun.
	return readFile("/run/systemd/shutdown/scheduled")
}

// readFile returns "" for a file that it cannot read.
func readFile(path string) string {
	data, _ := os.ReadFile(path)
	return string(data)
}

// outputOf returns what a program prints, whatever its exit status.
func outputOf(program string, args ...string) string {
	output, _ := query(program, args...)
	return output
}
