//go:build !windows

package machine

import "os"

// enableANSI reports whether a terminal supports ANSI escapes.
func enableANSI(*os.File) bool { return true }
