//go:build unix

package trust

import (
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"syscall"

	"pace-node/internal/util/display"
)

func owner(info fs.FileInfo) uint32 { return info.Sys().(*syscall.Stat_t).Uid }

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.IsDir()
}

// usesRootUnit reports whether this machine has a file of the root unit, and stateDir belongs to the service's account.
// The root unit is the systemd service that runs bundles as root, for a node that has no privileges.
// Its keys count as such a file, because they and its bundles outlast an uninstall, and the next install uses them.
func usesRootUnit(stateDir string) bool {
	evidence := []string{"/usr/lib/systemd/system/" + SocketUnit, "/etc/systemd/system/" + SocketUnit, RootKeysFile}
	if !slices.ContainsFunc(evidence, isFile) {
		return false
	}
	// The default state directory always counts as the service's, even if it or the account does not exist yet.
	if filepath.Clean(stateDir) == "/var/lib/pace-node" {
		return true
	}
	account, err := user.Lookup("pace-node")
	if err != nil {
		return false
	}
	info, err := os.Lstat(stateDir)
	return err == nil && fmt.Sprint(owner(info)) == account.Uid
}

// checkPermissions fails if anybody but root can change the file of trusted signing keys, or its folder.
// Without a root unit, that file is in the state directory, whose permissions the node checks when it starts.
func (h Home) checkPermissions() error {
	if !h.RootUnit {
		return nil
	}
	for _, path := range []string{h.KeysFile, filepath.Dir(h.KeysFile)} {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		ownedByRoot := owner(info) == 0
		writableByOthers := info.Mode()&0o022 != 0 // by the group, or by everybody
		if !ownedByRoot || writableByOthers {
			return fmt.Errorf("other accounts can change %[1]s; check the keys, then run: "+
				"sudo chown root %[1]s && sudo chmod go-w %[1]s", display.Argument(path))
		}
	}
	return nil
}
