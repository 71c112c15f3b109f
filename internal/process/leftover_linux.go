package process

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
)

// members returns the processes of the group's session. Some programs, such as timeout, start a group of their own.
func (g processGroup) members() []liveProcess {
	return listProcesses(func(_, session int) bool { return session == int(g) })
}

// daemons returns the other processes of this process's cgroup whose parent is outside of it.
func daemons() []liveProcess {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil
	}
	inCgroup := func(pid int) bool {
		cgroup, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid)) // The process may have ended.
		return bytes.Equal(cgroup, own)
	}

	others := listProcesses(func(pid, _ int) bool { return pid != os.Getpid() && inCgroup(pid) })
	return slices.DeleteFunc(others, func(p liveProcess) bool { return inCgroup(p.parent) })
}

// listProcesses returns the processes that keep accepts, apart from zombies. The format is in proc_pid_stat(5).
func listProcesses(keep func(pid, session int) bool) (kept []liveProcess) {
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		data, _ := os.ReadFile("/proc/" + entry.Name() + "/stat") // The process may have ended.

		// The name is in brackets, and may contain brackets itself.
		_, stat, _ := strings.Cut(string(data), "(")
		endOfName := strings.LastIndex(stat, ")")
		if endOfName < 0 {
			continue
		}

		var state string
		var parent, group, session int
		_, err = fmt.Sscan(stat[endOfName+1:], &state, &parent, &group, &session)
		if err == nil && state != "Z" && state != "X" && keep(pid, session) {
			kept = append(kept, liveProcess{pid: pid, parent: parent, name: stat[:endOfName]})
		}
	}
	return kept
}
