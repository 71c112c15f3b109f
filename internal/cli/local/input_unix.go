//go:build unix

package local

import (
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

func pipeHasData(pipe *os.File, timeout time.Duration) bool {
	// Poll also returns when the writer closes the pipe, so only the count tells whether there is data.
	waiting := []unix.PollFd{{Fd: int32(pipe.Fd()), Events: unix.POLLIN}}
	for end := time.Now().Add(timeout); ; {
		if _, err := unix.Poll(waiting, int(max(time.Until(end), 0).Milliseconds())); !errors.Is(err, unix.EINTR) {
			break
		}
	}

	unread, err := unix.IoctlGetInt(int(pipe.Fd()), countUnread)
	return err == nil && unread != 0
}
