package ui

import "golang.org/x/sys/unix"

// countUnread is the ioctl FIONREAD, which returns how many bytes wait in a pipe. Linux also calls it TIOCINQ.
const countUnread = unix.TIOCINQ
