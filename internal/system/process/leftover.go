package process

import (
	"context"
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

// names returns the sorted names of processes, each name once.
func names(processes []liveProcess) (all []string) {
	for _, p := range processes {
		all = append(all, p.name)
	}
	slices.Sort(all)
	return slices.Compact(all)
}
