package mounts

import (
	"os"
	"strings"
)

// Points returns the folders at which file systems are mounted.
// It also finds a bind mount, which has the same device number as its surroundings.
func Points() (paths []string) {
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	table, _ := os.ReadFile("/proc/self/mounts") // An image build may have no /proc.
	for line := range strings.Lines(string(table)) {
		if fields := strings.Split(line, " "); len(fields) > 1 {
			paths = append(paths, unescape.Replace(fields[1]))
		}
	}
	return paths
}
