//go:build unix

package pack

import (
	"os"

	"golang.org/x/sys/unix"
)

// lastChange returns a file's change time. Unlike the modification time, no program can set it back.
func lastChange(file *os.File) (int64, error) {
	var stat unix.Stat_t
	err := unix.Fstat(int(file.Fd()), &stat)
	return stat.Ctim.Nano(), err
}
