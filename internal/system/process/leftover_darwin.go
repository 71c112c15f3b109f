package process

import (
	"os"

	"golang.org/x/sys/unix"
)

// zombie is SZOMB of sys/proc.h.
const zombie = 5

// members returns the processes of the session that startGroup has created.
// It goes by session and not by process group, because some programs, such as timeout(1), start a group of their own.
func (g processGroup) members() (all []liveProcess) {
	processes, _ := unix.SysctlKinfoProcSlice("kern.proc.all")
	for _, p := range processes {
		session, _ := unix.Getsid(int(p.Proc.P_pid))
		isKernel := p.Proc.P_pid == 0 // To Getsid and Kill, the pid 0 means the caller.
		if session == int(g) && p.Proc.P_stat != zombie && !isKernel {
			name := unix.ByteSliceToString(p.Proc.P_comm[:])
			all = append(all, liveProcess{pid: int(p.Proc.P_pid), parent: int(p.Eproc.Ppid), name: name})
		}
	}
	return all
}

// attached returns nothing, because only Linux needs it.
func (processGroup) attached([]*os.File) []processGroup { return nil }
