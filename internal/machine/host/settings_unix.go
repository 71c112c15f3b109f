//go:build unix

package host

import (
	"io/fs"
	"os"
	"syscall"
)

// keepReadable gives the file the group of the file that it has replaced. The service may need that group to read it.
func (f EnvFile) keepReadable(old fs.FileInfo) error {
	const unchanged = -1
	owner := unchanged
	stat := old.Sys().(*syscall.Stat_t)
	if f.isPrivateToService(old) {
		owner = int(stat.Uid)
	}
	return os.Lchown(f.Path, owner, int(stat.Gid))
}

// isPrivateToService reports whether the service must own the file to read it.
func (f EnvFile) isPrivateToService(info fs.FileInfo) bool {
	if info.Mode()&0o004 != 0 || f.Account == nil {
		return false
	}
	service, _, ok := f.Account()
	return ok && service == int(info.Sys().(*syscall.Stat_t).Uid)
}

// checkWrite refuses a user's file. A write would give it to root, who then trusts any line that the user has added.
func (f EnvFile) checkWrite() error {
	if f.Account == nil || os.Geteuid() != 0 {
		return nil
	}
	if err := f.CheckLink(); err != nil {
		return err
	}

	info, err := os.Stat(f.Path)
	if err != nil || info.Sys().(*syscall.Stat_t).Uid == 0 || f.isPrivateToService(info) {
		return nil // Write creates a missing file.
	}
	return RefuseFile(changeableError(f.Path), f.Path, "/etc")
}

// CheckLink refuses a link that a user can redirect, because a write would then replace a file of that user's choice.
func (f EnvFile) CheckLink() error {
	if _, err := os.Readlink(f.Path); err != nil {
		return nil
	}
	if err := CheckProgram(f.Path); err != nil {
		return WithFix(err, f.Path+" is an unsafe link: "+err.Error(),
			"Check its content, and replace the link with a file that only root can change.")
	}
	return nil
}
