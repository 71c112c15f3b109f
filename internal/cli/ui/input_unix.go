//go:build unix

package ui

import (
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// pipeHasData reports whether a pipe has unread data. It waits for up to timeout, and reads nothing.
func pipeHasData(pipe *os.File, timeout time.Duration) bool {
	// Poll also returns when the writer closes the pipe, so only the count of unread bytes tells whether there is data.
	waiting := []unix.PollFd{{Fd: int32(pipe.Fd()), Events: unix.POLLIN}}
	end := time.Now().Add(timeout)
	for {
		left := max(time.Until(end), 0)
		_, err := unix.Poll(waiting, int(left.Milliseconds()))
		if !errors.Is(err, unix.EINTR) { // A signal interrupts Poll, which must then wait again.
			break
		}
	}

	unread, err := unix.IoctlGetInt(int(pipe.Fd()), countUnread)
	return err == nil && unread != 0
}
