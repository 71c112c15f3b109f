package host

import (
	"syscall"

	"golang.org/x/sys/windows"
)

// detached starts a process outside of this process's job object and console.
func detached() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: windows.CREATE_BREAKAWAY_FROM_JOB | windows.DETACHED_PROCESS}
}
