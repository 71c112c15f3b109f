package process

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/windows"
)

// supervisor returns a shell that runs argv, and writes its exit status to statusFile.
// pace-node may restart while argv runs, and then reads the exit status from that file.
// argv goes into a batch file, so it must be ASCII without percent signs or quotation marks.
func (s Slot) supervisor(argv []string) (*exec.Cmd, error) {
	// %~dp0 is the folder of the batch file, which is the Slot's folder.
	lines := []string{
		"@echo off",
		windows.ComposeCommandLine(argv),
		"set code=%errorlevel%",
		`echo %code% >"%~dp0` + statusFile + `"`,
		"exit %code%",
	}
	batch := s.path("supervisor.cmd")
	if err := os.WriteFile(batch, []byte(strings.Join(lines, "\r\n")+"\r\n"), 0o600); err != nil {
		return nil, err
	}

	// cmd.exe has its own quoting rules. With /s, it removes only the outer quotation marks.
	cmd := exec.Command(filepath.Join(os.Getenv("SystemRoot"), "System32", "cmd.exe"))
	cmd.SysProcAttr = &syscall.SysProcAttr{CmdLine: `cmd.exe /d /s /c ""` + batch + `""`}
	return cmd, nil
}

// takeLock locks a file until the result is closed. While any process has the file open for writing, takeLock fails
// with errLocked. That includes a child which has got a handle of the file.
func takeLock(path string) (*os.File, error) {
	name, err := windows.UTF16PtrFromString(path)
	if err != nil {
		return nil, err
	}

	handle, err := windows.CreateFile(name, windows.GENERIC_WRITE, windows.FILE_SHARE_READ, nil,
		windows.OPEN_ALWAYS, windows.FILE_ATTRIBUTE_NORMAL, 0)
	if errors.Is(err, windows.ERROR_SHARING_VIOLATION) {
		return nil, errLocked
	}
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(handle), path), nil
}

// createOutput creates an empty file for a program's output. takeLock fails on the file until every process has
// closed it. That is how a Slot finds out whether more output can still arrive.
func createOutput(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|os.O_APPEND, 0o600)
}

// endOrphan kills a supervisor that pace-node started before its last restart.
// The supervisor and its program run in a job object, which is a Windows group of processes. After the restart, only
// the supervisor has a handle of that job. So when the supervisor dies, Windows kills all processes of the job.
// The program gets no time to clean up, because this process cannot list the members of that job.
func endOrphan(pid int) { killProcess(pid) }
