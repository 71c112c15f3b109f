package agent

import (
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// osReleaseFacts maps the keys of os-release to facts.
var osReleaseFacts = map[string]string{
	"ID": "distribution", "VERSION_ID": "distribution_version", "PRETTY_NAME": "distribution_name",
}

// systemFacts describes the operating system. It leaves out what it cannot read.
func systemFacts() map[string]any {
	f := map[string]any{}
	var u unix.Utsname
	if unix.Uname(&u) == nil {
		f["kernel"] = unix.ByteSliceToString(u.Release[:])
	}
	var s unix.Sysinfo_t
	if unix.Sysinfo(&s) == nil {
		f["memory"] = uint64(s.Totalram) * uint64(s.Unit) // bytes
	}
	release, err := os.ReadFile("/etc/os-release")
	if err != nil {
		release, _ = os.ReadFile("/usr/lib/os-release")
	}
	for line := range strings.Lines(string(release)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		if name := osReleaseFacts[key]; name != "" {
			f[name] = strings.Trim(value, `"'`)
		}
	}
	return f
}
