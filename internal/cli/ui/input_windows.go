package ui

import (
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

var peekNamedPipe = windows.NewLazySystemDLL("kernel32.dll").NewProc("PeekNamedPipe")

// NoInput says how to run a command without input.
const NoInput = `add <NUL in cmd, or </dev/null in bash, or put "$null |" before it in PowerShell`

// pipeHasInput reports whether a pipe has unread data, or is still open after timeout. It reads nothing.
func pipeHasInput(pipe *os.File, timeout time.Duration) bool {
	const poll = 10 * time.Millisecond

	for end := time.Now().Add(timeout); ; time.Sleep(poll) {
		var unread uint32
		// The zeros leave out the buffer and all other results. The call returns 0 if it fails, as for a closed pipe.
		isOpen, _, _ := peekNamedPipe.Call(pipe.Fd(), 0, 0, 0, uintptr(unsafe.Pointer(&unread)), 0)
		if uint32(isOpen) == 0 || unread > 0 || time.Now().After(end) {
			return uint32(isOpen) != 0
		}
	}
}
