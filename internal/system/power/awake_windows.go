package power

import (
	"unsafe"

	"golang.org/x/sys/windows"
)

var (
	kernel32           = windows.NewLazySystemDLL("kernel32.dll")
	powerCreateRequest = kernel32.NewProc("PowerCreateRequest")
	powerSetRequest    = kernel32.NewProc("PowerSetRequest")
)

// stayAwake makes a power request, which "powercfg /requests" lists.
func stayAwake() (release func()) {
	const (
		simpleString      = 1 // POWER_REQUEST_CONTEXT_SIMPLE_STRING
		systemRequired    = 1 // PowerRequestSystemRequired
		executionRequired = 3 // PowerRequestExecutionRequired, for machines with Modern Standby
	)
	reason := struct { // REASON_CONTEXT
		version, flags uint32
		text           *uint16
		_              [2]uint64 // the rest of its union
	}{flags: simpleString, text: windows.StringToUTF16Ptr("pace-node is running a bundle or a command")}

	request, _, _ := powerCreateRequest.Call(uintptr(unsafe.Pointer(&reason)))
	if request == 0 || windows.Handle(request) == windows.InvalidHandle {
		return func() {}
	}
	_, _, _ = powerSetRequest.Call(request, systemRequired)
	_, _, _ = powerSetRequest.Call(request, executionRequired)
	return func() { _ = windows.CloseHandle(windows.Handle(request)) }
}
