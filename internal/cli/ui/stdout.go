package ui

import (
	"io"
	"sync/atomic"
)

// checkedOutput is standard output. It remembers a failed write, so that no command exits with 0 after losing output.
// Checking a child process's exit status is not enough: ssh reports success even if it could not write to a full disk.
type checkedOutput struct {
	to io.Writer
	// failure is atomic, because "pacectl run" may leave a blocked write behind, which can fail at any time.
	failure atomic.Pointer[error]
}

func (o *checkedOutput) Write(data []byte) (int, error) {
	if len(data) == 0 {
		return 0, nil
	}
	written, err := o.to.Write(data)
	if err != nil {
		o.failure.Store(&err)
	}
	return written, err
}

// OutputError returns the error of the last write to standard output that failed, or nil.
func (c *Console) OutputError() error {
	if failure := c.output.failure.Load(); failure != nil {
		return *failure
	}
	return nil
}

// RawStdout returns standard output itself, for a child process that needs the terminal.
// OutputError does not see its failures.
func (c *Console) RawStdout() io.Writer { return c.output.to }
