package ui

import (
	"errors"
	"os"

	"golang.org/x/sys/windows"
)

// enableANSI turns on ANSI escapes, and reports whether the console supports them.
func enableANSI(f *os.File) bool {
	// Wine accepts the mode below, but counts an escape as text, and so breaks lines that fit.
	if windows.NewLazySystemDLL("ntdll.dll").NewProc("wine_get_version").Find() == nil {
		return false
	}

	h := windows.Handle(f.Fd())
	var mode uint32
	if windows.GetConsoleMode(h, &mode) != nil {
		return false
	}
	return windows.SetConsoleMode(h, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) == nil
}

// IsBrokenPipe reports whether a write has failed because a reader such as more has had enough.
// Windows never returns syscall.EPIPE.
func IsBrokenPipe(err error) bool {
	return errors.Is(err, windows.ERROR_NO_DATA) || errors.Is(err, windows.ERROR_BROKEN_PIPE)
}
