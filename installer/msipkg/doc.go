// Package msipkg builds a Windows Installer package from packaging/windows, on Linux.
// wixl creates the database, and msibuild imports the tables that wixl does not support.
//
// The output is reproducible. It is read back and verified, so that no tool can drop anything silently.
//
// Three choices in packaging/windows look odd, but are needed:
//
//   - An upgrade removes the old version last. Otherwise an open Services window can make it lose the service.
//     That order works only while the component codes never change.
//   - The package never creates the state directory. Locking an existing folder would make a planted key look safe.
//   - The program sets the service's recovery actions, and the package does not. Microsoft documents that the table
//     MsiServiceConfigFailureActions does not work.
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
