package power

import (
	"os"

	"golang.org/x/sys/unix"
)

// isService reports whether launchd started this process as our daemon. launchd sets the variable to the job's label.
func isService() bool {
	return os.Geteuid() == 0 && os.Getppid() == 1 && os.Getenv("XPC_SERVICE_NAME") == "io.pace.node"
}

func rebootCommand() []string { return []string{"/sbin/shutdown", "-r", "now"} }

func bootID() string {
	id, _ := unix.Sysctl("kern.bootsessionuuid")
	return id
}

// pendingShutdown returns "", because this package detects a pending shutdown only on Linux.
func pendingShutdown() string { return "" }

// awakeCommand returns a program that keeps the Mac awake while its child runs. -i prevents idle sleep.
// It also needs -s, because -i alone does not cover a Mac that has woken up in the background.
func awakeCommand() []string { return []string{"/usr/bin/caffeinate", "-i", "-s"} }
