//go:build unix

package host

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"unicode"
)

// CheckProgram fails if an account other than root could replace the service's program at path.
// There is one exception: the group of a parent folder may write to that folder.
// The caller must resolve symbolic links first, because CheckProgram does not check where a link leads.
func CheckProgram(path string) error {
	if strings.ContainsFunc(path, unicode.IsControl) {
		return fmt.Errorf("the path %q contains a control character", path)
	}

	const groupWrites, anybodyWrites = 0o020, 0o002
	if err := checkRootOnly(path, groupWrites|anybodyWrites); err != nil {
		return err
	}

	// Check each parent folder. Its group may write, because Debian used to give /usr/local/bin to the group "staff".
	for path != filepath.Dir(path) {
		path = filepath.Dir(path)
		if err := checkRootOnly(path, anybodyWrites); err != nil {
			return err
		}
	}
	return nil
}

// checkRootOnly fails unless root owns the path, and it has none of the forbidden permissions.
func checkRootOnly(path string, forbidden os.FileMode) error {
	info, err := os.Lstat(path)
	if err != nil {
		return err
	}
	ownedByRoot := info.Sys().(*syscall.Stat_t).Uid == 0
	if !ownedByRoot || info.Mode()&forbidden != 0 {
		return fmt.Errorf("accounts other than root can change %s, and so take over the service", path)
	}
	return nil
}
