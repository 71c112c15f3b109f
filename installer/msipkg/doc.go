// Package msipkg builds a Windows Installer package from packaging/windows, on Linux.
// wixl creates the database, and msibuild imports the tables that wixl does not support.
//
// The output is reproducible. It is read back and verified, so that no tool can drop anything silently.
package msipkg

import "errors"

var (
	// ErrPlan means that the build's input is invalid.
	ErrPlan = errors.New("the package cannot be built")
	// ErrTool means that an external tool is missing, failed or warned.
	ErrTool = errors.New("a tool failed")
	// ErrDiffers means that the package does not match its input.
	ErrDiffers = errors.New("the package does not match its input")
)
