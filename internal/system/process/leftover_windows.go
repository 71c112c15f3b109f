package process

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"unsafe"

	"golang.org/x/sys/windows"
)

// members returns the running processes of the group, which on Windows is a job object. It looks at no more than 64.
// It leaves out conhost.exe, which Windows starts and ends by itself.
func (g processGroup) members() (all []liveProcess) {
	var list struct { // JOBOBJECT_BASIC_PROCESS_ID_LIST
		assigned, count uint32
		pids            [64]uintptr
	}
	ok, _, err := queryJob.Call(uintptr(g), windows.JobObjectBasicProcessIdList,
		uintptr(unsafe.Pointer(&list)), unsafe.Sizeof(list), 0)
	// ERROR_MORE_DATA means that the job has more processes than fit into the list. The list is filled anyway.
	if uint32(ok) == 0 && !errors.Is(err, windows.ERROR_MORE_DATA) {
		return nil
	}

	for _, pid := range list.pids[:min(int(list.count), len(list.pids))] {
		if name, runs := programName(uint32(pid)); runs && !strings.EqualFold(name, "conhost.exe") {
			all = append(all, liveProcess{pid: int(pid), name: name})
		}
	}
	return all
}

// programName returns the file name of a process, and whether the process still runs.
// A process that cannot be opened counts as ended.
func programName(pid uint32) (name string, runs bool) {
	process, err := windows.OpenProcess(windows.PROCESS_QUERY_LIMITED_INFORMATION|windows.SYNCHRONIZE, false, pid)
	if err != nil {
		return "", false
	}
	defer func() { _ = windows.CloseHandle(process) }()
	// A process's handle is signaled once the process has ended. The timeout of 0 only tests that.
	if event, _ := windows.WaitForSingleObject(process, 0); event == windows.WAIT_OBJECT_0 {
		return "", false
	}

	path := make([]uint16, windows.MAX_LONG_PATH)
	size := uint32(len(path))
	if err := windows.QueryFullProcessImageName(process, 0, &path[0], &size); err != nil {
		return "a program", true
	}
	return filepath.Base(windows.UTF16ToString(path[:size])), true
}

// attached returns nothing, because only Linux needs it.
func (processGroup) attached([]*os.File) []processGroup { return nil }
