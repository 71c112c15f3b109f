package facts

import (
	"cmp"
	"fmt"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

var globalMemoryStatusEx = windows.NewLazySystemDLL("kernel32.dll").NewProc("GlobalMemoryStatusEx")

// productWorkstation is VER_NT_WORKSTATION, the product type of a desktop Windows. Any other type is a server.
const productWorkstation = 1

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
	facts["release"] = windowsRelease(v.BuildNumber, v.ProductType != productWorkstation)
	// bootTime formats the time, and drops the seconds.
	facts["booted"] = bootTime(time.Now().Add(-windows.DurationSinceBoot()))

	memory := memoryStatus{Length: uint32(unsafe.Sizeof(memoryStatus{}))}
	if ok, _, _ := globalMemoryStatusEx.Call(uintptr(unsafe.Pointer(&memory))); uint32(ok) != 0 {
		facts["memory"] = memory.TotalPhys // bytes
	}
	return facts
}

// windowsRelease returns the name under which a build of Windows is sold, such as "11" or "Server 2022".
// Every desktop build before Windows 11 counts as "10", because this program's Go version needs Windows 10 or later.
func windowsRelease(build uint32, isServer bool) string {
	years := map[uint32]string{14393: "2016", 17763: "2019", 20348: "2022", 26100: "2025"}
	switch {
	case isServer:
		return "Server " + cmp.Or(years[build], fmt.Sprint("build ", build))
	case build >= 22000: // the first build of Windows 11
		return "11"
	}
	return "10"
}
