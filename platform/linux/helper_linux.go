package linux

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"syscall"

	"pace-node/internal/machine/host"
	"pace-node/internal/util/display"
)

// helperFolder is where errors advise to put a helper.
const helperFolder = "/usr/local/bin"

func (initScript) CheckHelper(path string) error {
	return host.RefuseHelper(host.CheckProgram(path), helperFolder)
}

func (s systemd) CheckHelper(path string) error {
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	for _, name := range []string{path, target} {
		if hiddenPath.MatchString(name) {
			return host.RefuseHelper(errors.New(name+hiddenBySandbox), helperFolder)
		}
	}

	serviceUID, _, _ := s.account() // The helper runs as that account, so the account may own it.
	if err := host.CheckProgram(path, serviceUID); err != nil {
		return host.RefuseHelper(err, helperFolder)
	}

	for name := target; name != "/"; name = filepath.Dir(name) {
		if isOnlyForRoot(name) {
			quoted := display.Argument(name)
			return host.WithFix(nil, "the helper runs as the account "+accountName+", but only root may use "+name,
				"Nothing was changed. If that account does not exist yet, first install without --provision-helper. "+
					"Then give the account access: "+
					"sudo chgrp "+accountName+" "+quoted+" && sudo chmod g+rX "+quoted)
		}
	}
	return nil
}

// isOnlyForRoot reports whether it is certain that no other account can enter a folder, or run or read a file.
func isOnlyForRoot(path string) bool {
	var stat syscall.Stat_t
	if err := syscall.Stat(path, &stat); err != nil || stat.Uid != 0 {
		return false
	}
	if _, err := syscall.Getxattr(path, "system.posix_acl_access", nil); err == nil {
		return false // The access list may name the service's account.
	}

	const read, execute = 0o4, 0o1
	owner, group, others := stat.Mode>>6, stat.Mode>>3, stat.Mode
	if stat.Gid != 0 {
		others |= group
	}
	needed := owner & execute
	if needed == 0 || isScript(path) { // An interpreter must read its script.
		needed |= read
	}
	return others&needed != needed
}

func isScript(path string) bool {
	content, _ := os.ReadFile(path) // A folder has no content.
	return bytes.HasPrefix(content, []byte("#!"))
}
