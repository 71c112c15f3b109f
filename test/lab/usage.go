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
	Written            int // bytes for a disk, with those of ended children, but without the file system's journal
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
		Memory: statusField(proc, "VmRSS") << 10, PeakMemory: PeakMemoryOf(pid),
		PrivateMemory: statusField(proc, "RssAnon") << 10,
		Written:       numberIn(proc+"/io", "write_bytes"),
	}

	threads, _ := filepath.Glob(proc + "/task/*")
	for _, thread := range threads {
		usage.WakeUps += statusField(thread, "voluntary_ctxt_switches")
	}
	return usage
}

// PeakMemoryOf returns the most resident bytes that a process has had, or 0 if it has ended.
func PeakMemoryOf(pid int) int { return statusField(fmt.Sprint("/proc/", pid), "VmHWM") << 10 }

// statusField returns a number from the status file in dir, or 0 if the thread has just ended.
func statusField(dir, name string) int { return numberIn(dir+"/status", name) }

// numberIn returns the number of a line "name: number" in a file, or 0 if there is none.
func numberIn(path, name string) (value int) {
	text, _ := os.ReadFile(path)
	_, rest, _ := strings.Cut(string(text), "\n"+name+":")
	fmt.Sscan(rest, &value)
	return value
}
