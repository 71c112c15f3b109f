package process

import "golang.org/x/sys/unix"

const getTermios, setTermios = unix.TIOCGETA, unix.TIOCSETA

func discardInput(terminal uintptr) error {
	const inputQueue = 1 // FREAD
	return unix.IoctlSetPointerInt(int(terminal), unix.TIOCFLUSH, inputQueue)
}
