//go:build unix

package pager

import (
	"os/exec"
	"os/signal"
	"syscall"
)

// systemLess is a less that only root can replace.
const systemLess = "/usr/bin/less"

// inShell returns the command that runs a command line. The trap makes the shell wait for the pager after Ctrl-C.
func inShell(line string) *exec.Cmd { return exec.Command("/bin/sh", "-c", "trap : INT; "+line) }

// ignoreCtrlZ keeps this process from being stopped, until done is called. Use it for a pager that ignores Ctrl-Z.
// Otherwise the shell would take the terminal back, and share the keyboard with that pager.
func ignoreCtrlZ() (done func()) {
	signal.Ignore(syscall.SIGTSTP)
	return func() { signal.Reset(syscall.SIGTSTP) }
}
