//go:build unix

package host

import (
	"io/fs"
	"os"
	"syscall"
)

// keepGroup gives a file the group of the file that it has replaced. The service may need that group to read it.
func keepGroup(path string, old fs.FileInfo) error {
	const sameOwner = -1
	return os.Lchown(path, sameOwner, int(old.Sys().(*syscall.Stat_t).Gid))
}
