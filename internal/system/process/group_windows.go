package process

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"unsafe"

	"golang.org/x/sys/windows"
)

// processGroup is a job object, which holds a program and all its descendants. Windows kills all of them when
// the job's last handle is closed. A process may still start a child outside of the job, with
// CREATE_BREAKAWAY_FROM_JOB. Installers rely on that. It is like a daemon that calls setsid on Unix.
type processGroup windows.Handle

// resumeProcess resumes a process by its handle. ResumeThread needs the thread's handle, which os/exec does not keep.
var resumeProcess = windows.NewLazySystemDLL("ntdll.dll").NewProc("NtResumeProcess")

// The wrappers of x/sys take these functions' buffers as a uintptr, which goes stale when Go moves the stack.
// Call does not have that fault, because the compiler puts its buffers on the heap.
var (
	queryJob = kernel32.NewProc("QueryInformationJobObject")
	setJob   = kernel32.NewProc("SetInformationJobObject")
)

// startGroup starts cmd suspended, so that it cannot have a child before it is in its job.
// lock is nil, or a file that this process has locked. With a lock, the program gets its own handles of the job and
// of that file. The program then keeps running, and the file stays locked, even if pace-node exits.
func startGroup(cmd *exec.Cmd, lock *os.File) (processGroup, error) {
	group, err := newGroup()
	if err != nil {
		return 0, fmt.Errorf("cannot create a job object: %w", err)
	}

	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.CreationFlags = windows.CREATE_SUSPENDED | windows.CREATE_NO_WINDOW
	if err := cmd.Start(); err != nil {
		group.kill()
		return 0, err
	}

	var adoptErr error
	err = cmd.Process.WithHandle(func(process uintptr) { adoptErr = group.adopt(windows.Handle(process), lock) })
	if err := errors.Join(err, adoptErr); err != nil {
		group.kill()
		_ = cmd.Process.Kill() // It may not be in the job yet.
		_ = cmd.Wait()
		return 0, fmt.Errorf("cannot add the program to a job object: %w", err)
	}
	return group, nil
}

func newGroup() (processGroup, error) {
	job, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return 0, err
	}

	var limits windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION
	limits.BasicLimitInformation.LimitFlags = windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE |
		windows.JOB_OBJECT_LIMIT_BREAKAWAY_OK
	ok, _, err := setJob.Call(uintptr(job), windows.JobObjectExtendedLimitInformation,
		uintptr(unsafe.Pointer(&limits)), unsafe.Sizeof(limits))
	if uint32(ok) == 0 {
		return 0, errors.Join(err, windows.CloseHandle(job))
	}
	return processGroup(job), nil
}

// adopt adds a suspended process to the job, and lets it run.
func (g processGroup) adopt(process windows.Handle, lock *os.File) error {
	job := windows.Handle(g)
	if err := windows.AssignProcessToJobObject(job, process); err != nil {
		return err
	}

	// With handles of its own, the new process keeps the job and the lock alive after pace-node has exited.
	if lock != nil {
		for _, handle := range []windows.Handle{job, windows.Handle(lock.Fd())} {
			err := windows.DuplicateHandle(windows.CurrentProcess(), handle, process, new(windows.Handle),
				0, false, windows.DUPLICATE_SAME_ACCESS) // not inheritable
			if err != nil {
				return err
			}
		}
	}

	if status, _, _ := resumeProcess.Call(uintptr(process)); uint32(status) != 0 {
		return windows.NTStatus(status)
	}
	return nil
}

// kill ends all processes, and closes the job. Call it only once.
func (g processGroup) kill() {
	_ = windows.TerminateJobObject(windows.Handle(g), 1) // 1 is the exit status of the processes.
	_ = windows.CloseHandle(windows.Handle(g))
}

// awaitExit returns when the program has ended. Unlike cmd.Wait, it frees nothing, so call cmd.Wait afterwards.
func awaitExit(cmd *exec.Cmd) {
	_ = cmd.Process.WithHandle(func(handle uintptr) {
		_, _ = windows.WaitForSingleObject(windows.Handle(handle), windows.INFINITE)
	})
}

// discardOutput does nothing, because a closed pipe kills no program on Windows.
func discardOutput(*os.File) {}
