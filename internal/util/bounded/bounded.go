// Package bounded reads a whole input, but only up to a limit. So a wrong path, such as that of a disk image or of
// /dev/zero, is refused at once, and does not fill the memory.
package bounded

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
)

// TooLargeError says that an input has more bytes than its limit.
type TooLargeError struct{ Limit int64 }

func (e TooLargeError) Error() string {
	size, unit := e.Limit, "bytes"
	for _, larger := range []string{"KiB", "MiB"} {
		if size%1024 == 0 {
			size, unit = size/1024, larger
		}
	}
	return fmt.Sprintf("it is larger than the limit of %d %s", size, unit)
}

// IsTooLarge reports whether err wraps a TooLargeError.
func IsTooLarge(err error) bool { return errors.As(err, new(TooLargeError)) }

// ReadAll is io.ReadAll, but returns a TooLargeError once it has read more than limit bytes.
func ReadAll(input io.Reader, limit int64) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(input, limit+1))
	if int64(len(data)) > limit {
		return nil, TooLargeError{limit}
	}
	return data, err
}

// ReadFile is os.ReadFile with a limit. The path may also name a pipe, such as /dev/stdin. Each error names the path.
func ReadFile(path string, limit int64) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	data, err := ReadAll(file, limit)
	if IsTooLarge(err) {
		err = &fs.PathError{Op: "read", Path: path, Err: err}
	}
	return data, err
}

// ErrNotRegular says that a path names a folder, a pipe or a device.
var ErrNotRegular = errors.New("it is not a file")

// ReadRegular reads a regular file that another account may control, and never waits.
// It checks the open file, because that account can put a named pipe at the path at any moment.
// Only the system's errors name the path.
func ReadRegular(path string, limit int64) ([]byte, error) {
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	info, err := file.Stat()
	switch {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, ErrNotRegular
	case info.Size() > limit:
		return nil, TooLargeError{limit}
	}
	return io.ReadAll(io.LimitReader(file, info.Size())) // An endless file in /proc has the size 0.
}
