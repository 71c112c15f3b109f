//go:build linux && packages

package kit

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// PeakMemory returns the peak resident bytes of each running pace-node and pacectl on the host.
// The key is the program and its first argument that is not for ssh, such as "pacectl relay".
func (h *Host) PeakMemory() map[string]int {
	nspawn, _ := os.ReadFile(h.pidFile())
	systemd := onlyChild(strings.TrimSpace(string(nspawn)))
	processes, _ := filepath.Glob("/proc/" + systemd + "/root/proc/[0-9]*")

	// A process may end at any time. Its files are then empty or missing.
	peaks := map[string]int{}
	for _, process := range processes {
		commandLine, _ := os.ReadFile(process + "/cmdline")
		name, isOurs := nameOfCommand(string(commandLine))
		if !isOurs {
			continue
		}

		status, _ := os.ReadFile(process + "/status")
		_, field, _ := strings.Cut(string(status), "\nVmHWM:")
		var kibibytes int
		if _, err := fmt.Sscan(field, &kibibytes); err == nil {
			peaks[name] = max(peaks[name], kibibytes<<10)
		}
	}
	return peaks
}

// nameOfCommand shortens the content of /proc/PID/cmdline to a key of PeakMemory.
func nameOfCommand(commandLine string) (name string, isOurs bool) {
	words := strings.Split(strings.TrimSuffix(commandLine, "\x00"), "\x00")
	program := filepath.Base(words[0])
	if program != "pace-node" && program != "pacectl" {
		return "", false
	}

	for _, word := range words[1:] {
		isForSSH := strings.HasPrefix(word, "--reached-via=") || strings.HasPrefix(word, "--via-")
		if !isForSSH {
			return program + " " + word, true
		}
	}
	return program, true
}
