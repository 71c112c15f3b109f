package pager

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

// systemLess is empty, because Windows comes without less. So a login that may lack a shell gets no pager.
const systemLess = ""

// inShell returns the command that runs a command line.
func inShell(line string) *exec.Cmd {
	shell := exec.Command(filepath.Join(os.Getenv("SystemRoot"), "System32", "cmd.exe"))
	// cmd.exe does not understand Go's quoting. With /s, it removes the outer quotes, and leaves the rest as it is.
	shell.SysProcAttr = &syscall.SysProcAttr{CmdLine: `cmd.exe /d /s /c "` + line + `"`}
	// Do not look for the pager in the current folder, which may hold a bundle that somebody else has written.
	shell.Env = append(os.Environ(), "NoDefaultCurrentDirectoryInExePath=1")
	return shell
}

// isJobOfShell is false, because Windows does not show whether an interactive shell has started a command.
func isJobOfShell() bool { return false }

// ignoreCtrlZ does nothing, because Ctrl-Z stops no process on Windows.
func ignoreCtrlZ() (done func()) { return func() {} }
