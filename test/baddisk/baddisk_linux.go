// Package baddisk makes the kernel fail a system call, such as fsync. It needs Linux, but not root.
//
// A test cannot cut the power. But code that reports success while fsync fails has not waited for the disk.
package baddisk

import (
	"runtime"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Run returns the error of write, during which the system call fails with EIO. Other goroutines are not affected.
func Run(t testing.TB, systemCall uint32, write func() error) error {
	t.Helper()
	return Fail(t, unix.EIO, []uint32{systemCall}, write)
}

// Fail is Run with any error, and for several system calls.
func Fail(t testing.TB, failure unix.Errno, systemCalls []uint32, write func() error) error {
	t.Helper()

	var filterErr, writeErr error
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // Never unlocked, so no other goroutine gets this thread and its filter.
		if filterErr = failOnThisThread(failure, systemCalls); filterErr == nil {
			writeErr = write()
		}
	}()
	<-done

	if filterErr != nil {
		t.Skip("needs seccomp:", filterErr)
	}
	return writeErr
}

func failOnThisThread(failure unix.Errno, systemCalls []uint32) error {
	// Without this promise, only root may install a filter.
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}

	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // load the call's number
	for _, call := range systemCalls {
		filter = append(filter,
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ, K: call, Jf: 1}, // for other calls, skip a line
			unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ERRNO | uint32(failure)})
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW})
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	_, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return errno
	}
	return nil
}
