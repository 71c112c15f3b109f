package process

import "golang.org/x/sys/windows"

func stopEcho(terminal uintptr) error {
	var mode uint32
	if err := windows.GetConsoleMode(windows.Handle(terminal), &mode); err != nil {
		return err
	}
	return windows.SetConsoleMode(windows.Handle(terminal), mode&^windows.ENABLE_ECHO_INPUT)
}
