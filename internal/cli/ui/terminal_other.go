//go:build !windows

package ui

import "os"

// enableANSI reports whether a terminal supports ANSI escapes.
func enableANSI(*os.File) bool { return true }
