package socket

import "golang.org/x/sys/unix"

func peerCredentials(fd uintptr) (*unix.Ucred, error) {
	return unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
}
