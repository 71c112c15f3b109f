package ui

import (
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

var peekNamedPipe = windows.NewLazySystemDLL("kernel32.dll").NewProc("PeekNamedPipe")

// pipeHasData reports whether a pipe has unread data. It waits for up to timeout, and reads nothing.
func pipeHasData(pipe *os.File, timeout time.Duration) bool {
	const poll = 10 * time.Millisecond

	for end := time.Now().Add(timeout); ; time.Sleep(poll) {
		var unread uint32
		// The zeros leave out the buffer and all other results. The call returns 0 if it fails, as for a closed pipe.
		isOpen, _, _ := peekNamedPipe.Call(pipe.Fd(), 0, 0, 0, uintptr(unsafe.Pointer(&unread)), 0)
		if uint32(isOpen) == 0 || unread > 0 || time.Now().After(end) {
			return unread > 0
		}
	}
}
