package process

import (
	"os/exec"
	"path/filepath"
)

// Find returns the path of a program in the PATH that Run gives to programs. That can have more folders than the PATH
// of this process. If there is no such program, Find returns name.
func Find(name string) string {
	if _, err := exec.LookPath(name); err == nil || filepath.Base(name) != name {
		return name
	}
	for _, folder := range standardPath() {
		if path, err := exec.LookPath(filepath.Join(folder, name)); err == nil {
			return path
		}
	}
	return name
}
