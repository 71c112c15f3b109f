package process

import "golang.org/x/sys/unix"

func discardInput(terminal uintptr) error {
	const inputQueue = 1 // FREAD
	return unix.IoctlSetPointerInt(int(terminal), unix.TIOCFLUSH, inputQueue)
}
