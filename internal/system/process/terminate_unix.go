//go:build unix

package process

import "syscall"

// askToEnd sends SIGTERM to each member once. It signals the process group as a whole, so that no new child is missed.
// Only the members that have started a group of their own get a separate signal.
func (g processGroup) askToEnd(members []liveProcess) {
	sendTerm(-int(g)) // A negative process id stands for a group.
	for _, p := range members {
		if group, err := syscall.Getpgid(p.pid); err == nil && group != int(g) {
			sendTerm(p.pid)
		}
	}
}

// sendTerm also sends SIGCONT, because a stopped process handles no signal.
func sendTerm(pid int) {
	_ = syscall.Kill(pid, syscall.SIGTERM) // It may just have ended.
	_ = syscall.Kill(pid, syscall.SIGCONT)
}

// PressCtrlC does nothing, because only Windows needs it.
func PressCtrlC([]string) {}
