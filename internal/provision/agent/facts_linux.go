package agent

import (
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// osReleaseFacts maps the keys of os-release to facts.
var osReleaseFacts = map[string]string{
	"ID": "distribution", "VERSION_ID": "distribution_version", "PRETTY_NAME": "distribution_name",
}

// systemFacts describes the operating system. It leaves out what it cannot read.
func systemFacts() map[string]any {
	facts := map[string]any{}
	var uname unix.Utsname
	if unix.Uname(&uname) == nil {
		facts["kernel"] = unix.ByteSliceToString(uname.Release[:])
	}
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) == nil {
		facts["memory"] = uint64(info.Totalram) * uint64(info.Unit) // bytes
	}
	var now, uptime unix.Timespec // The service's sandbox hides /proc/stat.
	if unix.ClockGettime(unix.CLOCK_REALTIME, &now) == nil && unix.ClockGettime(unix.CLOCK_BOOTTIME, &uptime) == nil {
		facts["booted"] = bootTime(time.Unix(0, now.Nano()-uptime.Nano()))
	}

	release, err := os.ReadFile("/etc/os-release")
	if err != nil {
		release, _ = os.ReadFile("/usr/lib/os-release")
	}
	for line := range strings.Lines(string(release)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		if name := osReleaseFacts[key]; name != "" {
			facts[name] = strings.Trim(value, `"'`)
		}
	}
	return facts
}
