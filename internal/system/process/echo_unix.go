//go:build unix

package process

import "golang.org/x/sys/unix"

func stopEcho(terminal uintptr) error {
	settings, err := unix.IoctlGetTermios(int(terminal), getTermios)
	if err != nil {
		return err
	}
	settings.Lflag &^= unix.ECHO
	return unix.IoctlSetTermios(int(terminal), setTermios, settings)
}
