package socket

import "golang.org/x/sys/unix"

func peerCredentials(fd uintptr) (*unix.Xucred, error) {
	return unix.GetsockoptXucred(int(fd), unix.SOL_LOCAL, unix.LOCAL_PEERCRED)
}
