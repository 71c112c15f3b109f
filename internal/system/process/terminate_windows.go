package process

import (
	"context"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/windows"
)

var (
	kernel32              = windows.NewLazySystemDLL("kernel32.dll")
	attachConsole         = kernel32.NewProc("AttachConsole")
	freeConsole           = kernel32.NewProc("FreeConsole")
	getConsoleProcessList = kernel32.NewProc("GetConsoleProcessList")
	setConsoleCtrlHandler = kernel32.NewProc("SetConsoleCtrlHandler")
)

// askToEnd sends Ctrl-C, the nearest thing to SIGTERM, to members: the processes of the group that still run.
// PowerShell then runs its finally blocks.
func (g processGroup) askToEnd(members []liveProcess) {
	// Kill cmd.exe first. A batch file cannot clean up, and might go on with its next line after Ctrl-C.
	var pids []string
	for _, p := range members {
		if strings.EqualFold(p.name, "cmd.exe") {
			killProcess(p.pid)
		} else {
			pids = append(pids, strconv.Itoa(p.pid))
		}
	}

	// To send Ctrl-C, a process must join the target's console, and then it gets that Ctrl-C too.
	// That would stop the node, so a second pace-node.exe sends it.
	program, err := os.Executable()
	if err != nil || len(pids) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), endGrace)
	defer cancel()
	sender := exec.CommandContext(ctx, program, append([]string{CtrlCFlag}, pids...)...)
	sender.SysProcAttr = &syscall.SysProcAttr{CreationFlags: windows.DETACHED_PROCESS}
	_ = sender.Run() // At worst, the members are killed without a warning.
}

// PressCtrlC sends one Ctrl-C to each console that one of these processes uses.
// Only a pace-node that was started with CtrlCFlag may call it, because the caller must have no console of its own.
func PressCtrlC(pids []string) {
	reached := map[uint32]bool{}
	for _, word := range pids {
		pid, err := strconv.ParseUint(word, 10, 32)
		if err != nil || reached[uint32(pid)] {
			continue
		}
		if attached, _, _ := attachConsole.Call(uintptr(pid)); uint32(attached) == 0 {
			continue // It has ended, or has no console.
		}

		// One Ctrl-C reaches all processes of this console. Mark them as reached, so that they get no second Ctrl-C.
		var sharing [256]uint32
		_, _, _ = getConsoleProcessList.Call(uintptr(unsafe.Pointer(&sharing)), uintptr(len(sharing)))
		for _, other := range sharing {
			reached[other] = true
		}

		_, _, _ = setConsoleCtrlHandler.Call(0, 1)                    // This process ignores Ctrl-C.
		_ = windows.GenerateConsoleCtrlEvent(windows.CTRL_C_EVENT, 0) // 0 means all processes of the console.
		_, _, _ = freeConsole.Call()
	}
}
