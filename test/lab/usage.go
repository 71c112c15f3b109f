//go:build linux

package lab

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Usage is what a process has used so far.
type Usage struct {
	CPU                time.Duration // without child processes
	WakeUps            int           // voluntary context switches of all threads
	Memory, PeakMemory int           // resident bytes
	PrivateMemory      int           // the part of Memory that is not a mapped file, such as the program
	Files              int
}

// UsageOf reads the usage of a running process.
func UsageOf(t T, pid int) Usage {
	t.Helper()

	// This is clock_getcpuclockid(3). The 10 ms ticks in /proc are too coarse for an idle node.
	var cpu unix.Timespec
	Check(t, unix.ClockGettime(int32(^pid<<3|2), &cpu))

	proc := fmt.Sprint("/proc/", pid)
	files, err := os.ReadDir(proc + "/fd")
	Check(t, err)
	usage := Usage{
		CPU: time.Duration(cpu.Nano()), Files: len(files),
		Memory: statusField(proc, "VmRSS") << 10, PeakMemory: statusField(proc, "VmHWM") << 10,
		PrivateMemory: statusField(proc, "RssAnon") << 10,
	}

	threads, _ := filepath.Glob(proc + "/task/*")
	for _, thread := range threads {
		usage.WakeUps += statusField(thread, "voluntary_ctxt_switches")
	}
	return usage
}

// statusField returns a number from the status file in dir, or 0 if the thread has just ended.
func statusField(dir, name string) (value int) {
	status, _ := os.ReadFile(dir + "/status")
	_, rest, _ := strings.Cut(string(status), "\n"+name+":")
	fmt.Sscan(rest, &value)
	return value
}
