//go:build unix

package process

import (
	"os"
	"os/exec"
	"syscall"
)

// processGroup is the id of a process group, which is also the id of its first process.
type processGroup int

// startGroup starts cmd in a new session, and so in a new process group.
// The program can then outlive this process, because launchd kills only a daemon's own group when it stops the daemon.
// If lock is not nil, the program inherits that locked file as descriptor 3.
func startGroup(cmd *exec.Cmd, lock *os.File) (processGroup, error) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if lock != nil {
		cmd.ExtraFiles = []*os.File{lock}
	}
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	return processGroup(cmd.Process.Pid), nil
}

// kill kills the whole group. A negative process id stands for a group.
func (g processGroup) kill() { _ = syscall.Kill(-int(g), syscall.SIGKILL) }
