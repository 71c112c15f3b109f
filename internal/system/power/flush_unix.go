//go:build unix

package power

import (
	"errors"
	"syscall"
)

// isDiskError reports whether writes were lost.
func isDiskError(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}
