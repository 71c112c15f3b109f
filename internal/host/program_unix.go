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

// CheckProgram fails if an account other than root could replace the program. The path must contain no links.
func CheckProgram(path string) error {
	if strings.ContainsFunc(path, unicode.IsControl) {
		return fmt.Errorf("the path %q contains a control character", path)
	}
	// A group may write to a folder, because Debian used to give /usr/local/bin to the group staff.
	for forbidden := os.FileMode(0o022); ; path, forbidden = filepath.Dir(path), 0o002 {
		switch info, err := os.Lstat(path); {
		case err != nil:
			return err
		case info.Sys().(*syscall.Stat_t).Uid != 0 || info.Mode()&forbidden != 0:
			return fmt.Errorf("accounts other than root can change %s, and so take over the service", path)
		case path == filepath.Dir(path):
			return nil
		}
	}
}
