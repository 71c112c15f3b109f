//go:build unix

package power

import (
	"os/exec"
	"time"
)

// awakeTimeout is how long stayAwake waits for its tool to start. Then the attempt or the run begins anyway.
const awakeTimeout = 2 * time.Second

// stayAwake runs caffeinate or systemd-inhibit. Each starts a command, and keeps the machine awake until that exits.
// The command is a shell that waits for a pipe from this process to close. So a crash also lets the machine sleep.
func stayAwake() (release func()) {
	// "echo" shows that the shell has started. "read" returns when the pipe closes.
	argv := append(awakeCommand(), "/bin/sh", "-c", "echo; read line")
	tool := exec.Command(argv[0], argv[1:]...)
	input, inputErr := tool.StdinPipe()
	output, outputErr := tool.StdoutPipe()
	if inputErr != nil || outputErr != nil {
		return func() {}
	}
	if err := tool.Start(); err != nil {
		return func() {}
	}

	answered := make(chan struct{})
	go func() {
		_, _ = output.Read(make([]byte, 1)) // The shell has printed its empty line, or the tool has failed.
		close(answered)
		_ = tool.Wait()
	}()
	select {
	case <-answered:
	case <-time.After(awakeTimeout):
	}
	return func() { input.Close() }
}
