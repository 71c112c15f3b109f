package process

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// members returns the running processes of a program. startGroup has started the program in a new session, so g is the
// id of both its process group and its session. members goes by the session, because some programs, such as
// timeout(1), start a process group of their own.
//
// Linux cannot list a session, so members calls getsid for each process of the machine. It does that whenever a program
// has exited, so it must be cheap. Reading a file in /proc for each process would cost ten times as much.
func (g processGroup) members() []liveProcess {
	proc, err := os.Open("/proc")
	if err != nil {
		return nil
	}
	defer proc.Close()
	entries, _ := proc.Readdirnames(0)

	return describe(slices.DeleteFunc(parsePIDs(entries), func(pid int) bool {
		session, _ := unix.Getsid(pid) // The process may have ended.
		return session != int(g)
	}))
}

// othersInCgroup returns the other processes of this process's cgroup. They include the daemons that a program has
// started, even those that have left the program's session.
func othersInCgroup() []liveProcess {
	list, _ := os.ReadFile(ownCgroup() + "/cgroup.procs") // After an error, no daemons are reported.
	inCgroup := parsePIDs(strings.Fields(string(list)))
	return describe(slices.DeleteFunc(inCgroup, func(pid int) bool { return pid == os.Getpid() }))
}

// ownCgroup returns the folder of the cgroup in which systemd keeps this process. The format is in cgroups(7).
func ownCgroup() string {
	data, _ := os.ReadFile("/proc/self/cgroup")
	paths := map[string]string{} // by the hierarchy's controllers
	for line := range strings.Lines(string(data)) {
		if fields := strings.SplitN(strings.TrimSpace(line), ":", 3); len(fields) == 3 {
			paths[fields[1]] = fields[2]
		}
	}

	if path, isVersion1 := paths["name=systemd"]; isVersion1 {
		return "/sys/fs/cgroup/systemd" + path
	}
	return "/sys/fs/cgroup" + paths[""] // The line of cgroup version 2 names no controllers.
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
