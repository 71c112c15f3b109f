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

// discardOutput starts a reader for a pipe, which outlives this process and ends with the pipe's last writer.
// Without a reader, SIGPIPE would kill a daemon that has kept a script's output open, whenever it next prints.
func discardOutput(readEnd *os.File) {
	// A shell gives a background process no standard input, so the pipe is descriptor 3.
	cmd := exec.Command("/bin/sh", "-c", "cat <&3 &")
	cmd.Dir = "/"
	cmd.ExtraFiles = []*os.File{readEnd}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	_ = syscall.SetNonblock(int(readEnd.Fd()), false) // cat fails on a pipe that does not block.
	_ = cmd.Run()                                     // A machine that cannot start cat fails its next script too.
}

// kill kills the whole group. A negative process id stands for a group.
func (g processGroup) kill() { _ = syscall.Kill(-int(g), syscall.SIGKILL) }
