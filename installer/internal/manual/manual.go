// Package manual generates the manual pages for the packages.
package manual

import (
	"fmt"
	"os"
	"os/exec"
)

// Pages returns the manual pages of the source tree at root, by file name.
func Pages(root string) (map[string][]byte, error) {
	pages := map[string][]byte{}
	for _, name := range []string{"pacectl.1", "pace-node.8"} {
		cmd := exec.Command("go", "run", "-trimpath", "./docs/man", name)
		cmd.Dir, cmd.Stderr = root, os.Stderr
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS=", "GOARCH=", "GOWORK=off")
		page, err := cmd.Output()
		if err != nil {
			return nil, fmt.Errorf("cannot generate %s: %w", name, err)
		}
		pages[name] = page
	}
	return pages, nil
}
