package process

import (
	"os/exec"
	"syscall"
	"time"
	"unsafe"
)

// The kernel's numbers of waitid, which package syscall does not name on macOS.
const (
	idTypePID    = 1
	waitExited   = 0x4
	waitNoReap   = 0x20
	childStopped = 5 // CLD_STOPPED
)

// siginfo has room for the 104 bytes of a siginfo_t.
type siginfo struct {
	_, _, code int32
	_          [12]uint64
}

// awaitExit waits for the program to exit, without reaping it.
func awaitExit(cmd *exec.Cmd) {
	var info siginfo
	for {
		_, _, errno := syscall.Syscall6(syscall.SYS_WAITID, idTypePID, uintptr(cmd.Process.Pid),
			uintptr(unsafe.Pointer(&info)), waitExited|waitNoReap, 0, 0)
		if errno == 0 && info.code == childStopped {
			// macOS also reports a stopped program (go.dev/issue/19314), and does so again at once.
			time.Sleep(endPoll)
		} else if errno != syscall.EINTR {
			return
		}
	}
}
