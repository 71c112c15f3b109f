//go:build unix

package pager

import (
	"os/exec"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// systemLess is a less that only root can replace.
const systemLess = "/usr/bin/less"

// inShell returns the command that runs a command line. The trap makes the shell wait for the pager after Ctrl-C.
func inShell(line string) *exec.Cmd { return exec.Command("/bin/sh", "-c", "trap : INT; "+line) }

// isJobOfShell reports whether an interactive shell has started this command. Such a shell gives each command its own
// process group. A command that sshd starts stays in the first group of its session.
func isJobOfShell() bool {
	session, sessionErr := unix.Getsid(0)
	group, groupErr := unix.Getpgid(0)
	return sessionErr == nil && groupErr == nil && group != session
}

// ignoreCtrlZ keeps this process from being stopped, until done is called. Use it for a pager that ignores Ctrl-Z.
// Otherwise the shell would take the terminal back, and share the keyboard with that pager.
func ignoreCtrlZ() (done func()) {
	signal.Ignore(syscall.SIGTSTP)
	return func() { signal.Reset(syscall.SIGTSTP) }
}
