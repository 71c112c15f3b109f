//go:build !windows

package ui

import (
	"errors"
	"os"
	"syscall"
)

// enableANSI reports whether a terminal supports ANSI escapes.
func enableANSI(*os.File) bool { return true }

// IsBrokenPipe reports whether a write has failed because a reader such as head has had enough.
func IsBrokenPipe(err error) bool { return errors.Is(err, syscall.EPIPE) }
