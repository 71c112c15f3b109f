//go:build unix

package host

import (
	"io/fs"
	"os"
	"syscall"
)

// keepOwner gives a file the owner and the group of the file that it has replaced.
// The service may need either of them to read the file.
func keepOwner(path string, old fs.FileInfo) error {
	owner := old.Sys().(*syscall.Stat_t)
	return os.Lchown(path, int(owner.Uid), int(owner.Gid))
}
