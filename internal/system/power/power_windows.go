package power

import (
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/windows/registry"
	"golang.org/x/sys/windows/svc"
)

// isService reports whether the service control manager started this process.
func isService() bool {
	service, err := svc.IsWindowsService()
	return err == nil && service
}

// rebootCommand returns the command that reboots Windows. It waits five seconds, and then closes all applications.
// The reason code p:2:4 means a planned reconfiguration.
func rebootCommand() []string {
	program := filepath.Join(os.Getenv("SystemRoot"), "System32", "shutdown.exe")
	return []string{program, "/r", "/t", "5", "/d", "p:2:4", "/c", "pace-node is applying a configuration."}
}

// bootID returns a value that changes with each boot: the number of boots that Windows has counted in the registry.
// It returns "" if that number cannot be read.
func bootID() string {
	const path = `SYSTEM\CurrentControlSet\Control\Session Manager\Memory Management\PrefetchParameters`
	key, err := registry.OpenKey(registry.LOCAL_MACHINE, path, registry.QUERY_VALUE)
	if err != nil {
		return ""
	}
	defer key.Close()

	count, _, err := key.GetIntegerValue("BootId")
	if err != nil {
		return ""
	}
	return strconv.FormatUint(count, 10)
}

// pendingShutdown returns "", because this package detects a pending shutdown only on Linux.
func pendingShutdown() string { return "" }
