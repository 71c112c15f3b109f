package process

import "golang.org/x/sys/unix"

// zombie is SZOMB of sys/proc.h.
const zombie = 5

// members returns the processes of the group.
func (g processGroup) members() (all []liveProcess) {
	processes, _ := unix.SysctlKinfoProcSlice("kern.proc.pgrp", int(g))
	for _, p := range processes {
		if p.Proc.P_stat != zombie {
			name := unix.ByteSliceToString(p.Proc.P_comm[:])
			all = append(all, liveProcess{pid: int(p.Proc.P_pid), parent: int(p.Eproc.Ppid), name: name})
		}
	}
	return all
}

// daemons returns nothing, because macOS has no cgroups. A daemon keeps running there.
func daemons() []liveProcess { return nil }
