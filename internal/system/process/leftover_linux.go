package process

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// members returns the running processes of a program. startGroup has started the program in a new session, so g is the
// id of both its process group and its session. members goes by the session, because some programs, such as
// timeout(1), start a process group of their own.
//
// Linux cannot list a session, so members calls getsid for each process of the machine. It does that whenever a program
// has exited, so it must be cheap. Reading a file in /proc for each process would cost ten times as much.
func (g processGroup) members() []liveProcess {
	return describe(slices.DeleteFunc(allPIDs(), func(pid int) bool { return sessionOf(pid) != g }))
}

// attached returns the other sessions that are a part of a program, and no daemons. "su -c" starts such a session.
// It has a process that descends from the program, and still prints to one of the program's pipes.
func (g processGroup) attached(pipes []*os.File) (sessions []processGroup) {
	for _, pid := range allPIDs() {
		if printsTo(pid, pipes) && g.hasDescendant(pid) {
			sessions = append(sessions, sessionOf(pid))
		}
	}
	slices.Sort(sessions)
	return slices.DeleteFunc(slices.Compact(sessions), func(s processGroup) bool { return s == g || s <= 0 })
}

// printsTo reports whether the standard output or error of a process is one of pipes.
// It compares the names of links, because a look at another process's file may wait for a dead mount.
func printsTo(pid int, pipes []*os.File) bool {
	stdout, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/1", pid)) // The process may have ended.
	stderr, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/2", pid))
	return slices.ContainsFunc(pipes, func(pipe *os.File) bool {
		info, err := pipe.Stat()
		if err != nil {
			return false
		}
		name := fmt.Sprintf("pipe:[%d]", info.Sys().(*syscall.Stat_t).Ino)
		return name == stdout || name == stderr
	})
}

// hasDescendant reports whether a process, or one of its ancestors, is in the session.
func (g processGroup) hasDescendant(pid int) bool {
	return slices.ContainsFunc(lineage(pid), func(ancestor int) bool { return sessionOf(ancestor) == g })
}

// lineage returns a running process, its parent, and so on.
func lineage(pid int) (pids []int) {
	for found := describe([]int{pid}); len(found) > 0; found = describe([]int{found[0].parent}) {
		pids = append(pids, found[0].pid)
	}
	return pids
}

func sessionOf(pid int) processGroup {
	session, _ := unix.Getsid(pid) // The process may have ended.
	return processGroup(session)
}

func allPIDs() []int {
	proc, err := os.Open("/proc")
	if err != nil {
		return nil
	}
	defer proc.Close()
	entries, _ := proc.Readdirnames(0)
	return parsePIDs(entries)
}

// parsePIDs returns the words that are numbers.
func parsePIDs(words []string) (pids []int) {
	for _, word := range words {
		if pid, err := strconv.Atoi(word); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

// describe returns those processes that still run, apart from zombies. The format is in proc_pid_stat(5).
func describe(pids []int) (live []liveProcess) {
	for _, pid := range pids {
		data, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) // The process may have ended.

		// The line starts with "PID (NAME) STATE PARENT". NAME may contain ")" itself, so look for the last one.
		_, stat, _ := strings.Cut(string(data), "(")
		name, rest, found := strings.CutLast(stat, ")")
		if !found {
			continue
		}

		var state string
		var parent int
		_, err := fmt.Sscan(rest, &state, &parent)
		hasEnded := state == "Z" || state == "X" // a zombie, or dead
		if err == nil && !hasEnded {
			live = append(live, liveProcess{pid: pid, parent: parent, name: name})
		}
	}
	return live
}
