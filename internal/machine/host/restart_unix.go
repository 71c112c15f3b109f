//go:build unix

package host

import "syscall"

// detached starts a process outside of this process's session and group.
func detached() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }
