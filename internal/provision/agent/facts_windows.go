package agent

import (
	"fmt"
	"unsafe"

	"golang.org/x/sys/windows"
)

var globalMemoryStatusEx = windows.NewLazySystemDLL("kernel32.dll").NewProc("GlobalMemoryStatusEx")

// memoryStatus is MEMORYSTATUSEX.
type memoryStatus struct {
	Length, Load               uint32
	TotalPhys, AvailPhys       uint64
	TotalPage, AvailPage       uint64
	TotalVirtual, AvailVirtual uint64
	AvailExtendedVirtual       uint64
}

// systemFacts describes the operating system. It leaves out what it cannot read.
func systemFacts() map[string]any {
	v := windows.RtlGetVersion()
	version := fmt.Sprintf("%d.%d.%d", v.MajorVersion, v.MinorVersion, v.BuildNumber)
	facts := map[string]any{"distribution": "windows", "distribution_version": version, "kernel": version}

	memory := memoryStatus{Length: uint32(unsafe.Sizeof(memoryStatus{}))}
	if ok, _, _ := globalMemoryStatusEx.Call(uintptr(unsafe.Pointer(&memory))); ok != 0 {
		facts["memory"] = memory.TotalPhys // bytes
	}
	return facts
}
