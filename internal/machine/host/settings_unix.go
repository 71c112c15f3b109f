//go:build unix

package host

import (
	"io/fs"
	"os"
	"syscall"
)

// keepReadable gives the file the group of the file that it has replaced. The service may need that group to read it.
// The owner stays only if it is the service, and the file is private. An owner can change settings that root trusts.
func (f EnvFile) keepReadable(old fs.FileInfo) error {
	const unchanged = -1
	owner := unchanged
	stat := old.Sys().(*syscall.Stat_t)

	isPrivate := old.Mode()&0o004 == 0
	if isPrivate && f.Account != nil {
		if service, _, ok := f.Account(); ok && service == int(stat.Uid) {
			owner = service
		}
	}
	return os.Lchown(f.Path, owner, int(stat.Gid))
}
