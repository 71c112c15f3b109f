package local

import (
	"io"
	"os"
	"time"

	"golang.org/x/term"
)

// HasData reports whether a file or a pipe has unread data. It waits for a pipe's writer for up to timeout.
// It reads nothing, because the data may be meant for the caller's next command.
func HasData(input io.Reader, timeout time.Duration) bool {
	file, ok := input.(*os.File)
	if !ok || term.IsTerminal(int(file.Fd())) {
		return false
	}

	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
		position, err := file.Seek(0, io.SeekCurrent)
		return err == nil && position < info.Size()
	}
	return pipeHasData(file, timeout)
}
