//go:build unix

package ui

import (
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// NoInput says how to run a command without input.
const NoInput = "add </dev/null"

// pipeHasInput reports whether a pipe has unread data, or is still open after timeout. It reads nothing.
func pipeHasInput(pipe *os.File, timeout time.Duration) bool {
	// Poll also returns when the writer closes the pipe, so only the count of unread bytes tells whether there is data.
	waiting := []unix.PollFd{{Fd: int32(pipe.Fd()), Events: unix.POLLIN}}
	end := time.Now().Add(timeout)
	for {
		left := max(time.Until(end), 0)
		events, err := unix.Poll(waiting, int(left.Milliseconds()))
		if err == nil && events == 0 {
			return true
		}
		if !errors.Is(err, unix.EINTR) { // A signal interrupts Poll, which must then wait again.
			break
		}
	}

	unread, err := unix.IoctlGetInt(int(pipe.Fd()), countUnread)
	return err == nil && unread != 0
}
