package process

import (
	"os"
	"sync"
	"time"
)

// This package ends processes as systemd does. It asks them to end, and kills those that still run after endGrace.
// That gives a script the time to release its locks. The script still counts as timed out or stopped, even if it then
// exits with 0.
const (
	// endGrace must stay well below the 20 seconds that systemd and launchd give the service to stop.
	endGrace = 5 * time.Second
	endPoll  = 50 * time.Millisecond
)

// CtrlCFlag makes pace-node call PressCtrlC and exit, as in "pace-node --press-ctrl-c PID PID".
// Only Windows needs it, where Ctrl-C takes the place of SIGTERM. The sender of a Ctrl-C also receives it, so the
// node starts this second process to send it.
const CtrlCFlag = "--press-ctrl-c"

// terminate ends all processes of the group.
// A caller that has started the group must still call child.finish, which collects the program's exit status.
func (g processGroup) terminate() { terminateAll(g.members, g.askToEnd) }

// terminateGroups is terminate for several groups, which share one grace period.
func terminateGroups(groups []processGroup) {
	var each sync.WaitGroup
	for _, g := range groups {
		each.Go(g.terminate)
	}
	each.Wait()
}

// terminateAll ends the processes that list returns.
// It asks them only once, because a second request would interrupt their cleanup.
// A program that such a cleanup starts is not asked to end. It is killed with the others when endGrace is over.
func terminateAll(list func() []liveProcess, askToEnd func([]liveProcess)) {
	left := list()
	if len(left) == 0 {
		return
	}
	deadline := time.Now().Add(endGrace)
	askToEnd(left)

	for len(left) > 0 && time.Now().Before(deadline) {
		time.Sleep(endPoll)
		left = list()
	}
	for _, p := range left {
		killProcess(p.pid)
	}
}

func killProcess(pid int) {
	if found, err := os.FindProcess(pid); err == nil {
		_ = found.Kill() // It may just have ended.
		_ = found.Release()
	}
}
