package process

import (
	"context"
	"os"
	"slices"
	"time"
)

// A leftover is a process that a program has started, and that still runs after the program has exited.
const (
	leftoverGrace = 5 * time.Second // from the program's exit, for its leftovers to end by themselves
	leftoverPoll  = 100 * time.Millisecond
)

// liveProcess is a process that has not ended.
type liveProcess struct {
	pid    int
	parent int // 0 if it is unknown
	name   string
}

// awaitLeftovers waits for the leftovers of a program that exited at the given time.
// It ends those that still run after leftoverGrace, and returns their names.
// If ctx has ended, the leftovers get only the shorter time drainMinimum to write their last output.
//
// The processes with the ignored pids, and their children, do not count as leftovers. A Slot passes the pid of its own
// process that copies the program's output to a file, or 0 if it has none.
func (c *child) awaitLeftovers(ctx context.Context, exited time.Time, ignored ...int) []string {
	isIgnored := func(p liveProcess) bool {
		return slices.ContainsFunc(ignored, func(pid int) bool { return pid != 0 && (p.pid == pid || p.parent == pid) })
	}

	for {
		left := slices.DeleteFunc(c.group.members(), isIgnored)
		if len(left) == 0 {
			return nil
		}

		waited := time.Since(exited)
		shortGraceOver := ctx.Err() != nil && waited > drainMinimum
		if shortGraceOver || waited > leftoverGrace {
			c.group.terminate() // This ends the ignored processes too.
			return names(left)
		}
		time.Sleep(leftoverPoll)
	}
}

// daemons returns the other processes in this process's cgroup whose parent is outside of the cgroup.
// That is how a daemon looks: its first parent has exited, and a process such as init has adopted it.
// A daemon usually leaves the program's session, so awaitLeftovers does not see it. But it stays in the cgroup.
func daemons() []liveProcess {
	others := othersInCgroup()
	inCgroup := map[int]bool{os.Getpid(): true}
	for _, p := range others {
		inCgroup[p.pid] = true
	}
	return slices.DeleteFunc(others, func(p liveProcess) bool { return inCgroup[p.parent] })
}

// watchDaemons returns a function that names the daemons which have appeared in this process's cgroup since this call.
func watchDaemons() (appeared func() []string) {
	before := daemons()
	return func() []string {
		return names(slices.DeleteFunc(daemons(), func(p liveProcess) bool { return slices.Contains(before, p) }))
	}
}

// names returns the sorted names of processes, each name once.
func names(processes []liveProcess) (all []string) {
	for _, p := range processes {
		all = append(all, p.name)
	}
	slices.Sort(all)
	return slices.Compact(all)
}
