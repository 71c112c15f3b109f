package power

import (
	"os"
	"strings"
	"sync"
)

// isService reports whether systemd started this process as pace-node-bundle.service.
// That unit runs bundles as root, for the node, which has no privileges.
func isService() bool {
	return os.Getppid() == 1 && strings.Contains(readFile("/proc/self/cgroup"), "/pace-node-bundle.service\n")
}

// rebootCommand ignores inhibitors, which are locks with which programs block a shutdown. The caller has already
// decided to reboot. Without --ignore-inhibitors, systemd 257 would refuse, although older versions would not.
func rebootCommand() []string { return []string{"systemctl", "reboot", "--ignore-inhibitors"} }

// bootID returns the kernel's boot id. In the service, it adds the start time of process 1. A system container shares
// its host's kernel, so only that time changes when the container reboots.
// The executor asks with each answer, so the value is read only once.
var bootID = sync.OnceValue(readBootID)

func readBootID() string {
	const startTimeField = 19 // counted from the first field after the program's name; see proc_pid_stat(5)

	id := strings.TrimSpace(readFile("/proc/sys/kernel/random/boot_id"))
	stat := readFile("/proc/1/stat")
	afterName := stat[strings.LastIndexByte(stat, ')')+1:]
	fields := strings.Fields(afterName)
	if isService() && len(fields) > startTimeField {
		id += "/" + fields[startTimeField]
	}
	return id
}

// pendingShutdown identifies the shutdown that is running or scheduled. It returns "" if it knows of none.
func pendingShutdown() string {
	if _, err := os.Stat("/run/systemd/system"); err != nil { // This system does not run systemd.
		return ""
	}
	return shutdownStage("/run/systemd/shutdown/scheduled")
}

// shutdownStage returns ShutdownNow for a shutdown that has begun, or else the content of logind's schedule.
//
// A shutdown is first scheduled, then prepared, then carried out, and logind deletes the file after the first stage.
// Look at the stages in that order. Otherwise a shutdown that moves on between two looks seems to be cancelled.
func shutdownStage(scheduleFile string) string {
	scheduled := readFile(scheduleFile)

	// While a program delays the shutdown, only logind knows of it.
	preparing := outputOf("busctl", "get-property", "org.freedesktop.login1", "/org/freedesktop/login1",
		"org.freedesktop.login1.Manager", "PreparingForShutdown")
	if preparing == "b true" { // busctl prints the type first, and "b" is boolean.
		return ShutdownNow
	}

	if outputOf("systemctl", "is-system-running") == "stopping" {
		return ShutdownNow
	}
	return scheduled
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

// awakeCommand returns a program that keeps the machine awake while its child runs.
// The program blocks both "idle" and "sleep". "idle" alone is not enough, because GNOME and KDE put the machine to
// sleep by idle timers of their own.
func awakeCommand() []string {
	return []string{"systemd-inhibit", "--what=idle:sleep", "--who=pace-node", "--why=a bundle or a command runs"}
}
