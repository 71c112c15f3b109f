//go:build unix

package executor

import (
	"fmt"
	"io/fs"

	"golang.org/x/sys/unix"
)

// stampOf does not follow a symbolic link at path.
func stampOf(path string) (stamp, error) {
	var stat unix.Stat_t
	if err := unix.Lstat(path, &stat); err != nil {
		return stamp{}, &fs.PathError{Op: "lstat", Path: path, Err: err}
	}
	return stamp{
		Inode: stat.Ino, Access: fmt.Sprintf("%d:%d %o", stat.Uid, stat.Gid, stat.Mode), Size: stat.Size,
		Modified: stat.Mtim.Nano(), Links: uint64(stat.Nlink), Changed: stat.Ctim.Nano(),
	}, nil
}
