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

// safeFolders is where errors advise to put the service's files.
const safeFolders = "/etc or /usr/local/bin"

func (initScript) CheckFile(path string) error {
	return host.RefuseFile(host.CheckProgram(path), path, safeFolders)
}

func (s systemd) CheckFile(path string) error {
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	for _, name := range []string{path, target} {
		if hiddenPath.MatchString(name) {
			return host.RefuseFile(errors.New(name+hiddenBySandbox), path, safeFolders)
		}
	}

	serviceUID, _, _ := s.account() // The service runs as that account, so the account may own the file.
	if err := s.checkProgram(path, serviceUID); err != nil {
		return host.RefuseFile(err, path, safeFolders)
	}

	for name := target; name != "/"; name = filepath.Dir(name) {
		if !isOnlyForRoot(name) {
			continue
		}

		quoted := display.Argument(target)
		fix := "If that account does not exist yet, first install without this file. Then give the account access"
		if name != target { // Access to the folder would also show the account the other files there.
			fix += " with this command, and move the file to " + safeFolders
		}
		return host.NewError("the service runs as the account "+accountName+", but only root may use "+name,
			fix+": sudo chgrp "+accountName+" "+quoted+" && sudo chmod g=rX,o= "+quoted)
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
