package agent

import "golang.org/x/sys/unix"

// systemFacts describes the operating system. It leaves out what it cannot read.
func systemFacts() map[string]any {
	f := map[string]any{"distribution": "macos"}
	sysctls := map[string]string{"kernel": "kern.osrelease", "distribution_version": "kern.osproductversion"}
	for name, key := range sysctls {
		if v, err := unix.Sysctl(key); err == nil {
			f[name] = v
		}
	}
	if v, err := unix.SysctlUint64("hw.memsize"); err == nil {
		f["memory"] = v // bytes
	}
	return f
}
