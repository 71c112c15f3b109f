package ui

import (
	"os"

	"golang.org/x/sys/windows"
)

// enableANSI turns on ANSI escapes, and reports whether the console supports them.
func enableANSI(f *os.File) bool {
	h := windows.Handle(f.Fd())
	var mode uint32
	if windows.GetConsoleMode(h, &mode) != nil {
		return false
	}
	return windows.SetConsoleMode(h, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) == nil
}
