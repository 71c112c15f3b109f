//go:build unix

package socket

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"pace-node/internal/system/durable"
)

const (
	serviceUser = "pace-node" // only on Linux

	// staleTimeout limits the test connection that shows whether a node still listens on an existing socket file.
	staleTimeout = 2 * time.Second
)

// groups has the group that may use each socket of an installed service. The installers create these groups.
var groups = map[string]string{Packaged: "pace-admin", PackagedOnMac: "pace-admin", Limited: "pace-deploy"}

// Listen opens the admin socket. Only root, this account and the path's entry in groups may use it.
// It replaces a dead node's socket. If the path is taken, the error wraps ErrInUse or ErrNotSocket.
//
// A full disk is no error, because the fleet may need this node's vote. Each Accept then tries to create the socket.
func Listen(path string) (net.Listener, error) {
	l := &unixListener{path: path}
	if _, err := l.opened(); err != nil && !durable.IsDiskFull(err) {
		return nil, err
	}
	return l, nil
}

// unixListener is a socket that was moved to path after it was created.
type unixListener struct {
	path string

	mu     sync.Mutex
	inner  net.Listener // nil until the socket exists
	file   os.FileInfo  // lets Close see whether path is still this socket
	closed bool
}

// opened returns the socket, and first creates it if needed.
func (l *unixListener) opened() (net.Listener, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, net.ErrClosed
	}
	if l.inner == nil {
		if err := l.open(); err != nil {
			return nil, fmt.Errorf("cannot open the admin socket %s: %w", l.path, err)
		}
	}
	return l.inner, nil
}

func (l *unixListener) Accept() (net.Conn, error) {
	inner, err := l.opened()
	if err != nil {
		return nil, err
	}
	return inner.Accept()
}

func (l *unixListener) Addr() net.Addr { return &net.UnixAddr{Name: l.path, Net: "unix"} }

// checkFree returns an error unless path is missing, or is the socket of a dead node.
func checkFree(path string) error {
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() != os.ModeSocket {
		return ErrNotSocket
	}

	conn, err := net.DialTimeout("unix", path, staleTimeout)
	switch {
	case err == nil:
		conn.Close()
		return ErrInUse
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, os.ErrNotExist):
		return nil
	}
	return err
}

func (l *unixListener) open() error {
	if err := checkFree(l.path); err != nil {
		return err
	}

	// Create the socket in a private directory, so that no other account can connect before its mode is set.
	// The names are short, because macOS allows only 103 bytes for a socket's path.
	private := filepath.Join(filepath.Dir(l.path), "."+rand.Text()[:6])
	if err := os.Mkdir(private, 0o700); err != nil {
		return err
	}
	defer os.RemoveAll(private)

	hidden := filepath.Join(private, "s")
	inner, err := net.ListenUnix("unix", &net.UnixAddr{Name: hidden, Net: "unix"})
	if err != nil {
		return err
	}
	inner.SetUnlinkOnClose(false) // The socket moves to l.path, and l.Close removes it there.

	file, err := os.Lstat(hidden)
	if err == nil {
		err = publishSocket(hidden, l.path)
	}
	if err != nil {
		inner.Close()
		return err
	}

	l.inner = inner
	l.file = file
	return nil
}

// publishSocket sets the socket's permissions and then moves it to path. That replaces a dead node's socket.
func publishSocket(hidden, path string) error {
	mode := os.FileMode(0o600)
	if name, hasGroup := groups[path]; hasGroup {
		// If the group is missing, or the node's account may not use it, only root and that account can connect.
		if err := setGroup(hidden, name); err == nil {
			mode = 0o660
		}
	}
	if err := os.Chmod(hidden, mode); err != nil {
		return err
	}
	return os.Rename(hidden, path)
}

// setGroup gives a file to a group.
func setGroup(path, name string) error {
	group, err := user.LookupGroup(name) // On macOS, this asks the directory service, even without cgo.
	if err != nil {
		return err
	}
	gid, err := strconv.Atoi(group.Gid)
	if err != nil {
		return err
	}
	return os.Chown(path, -1, gid) // -1 keeps the owner
}

// Close also removes the socket file, unless another node has replaced it.
func (l *unixListener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	isOpen := l.inner != nil && !l.closed
	l.closed = true
	if !isOpen {
		return nil
	}

	if now, err := os.Lstat(l.path); err == nil && os.SameFile(now, l.file) {
		os.Remove(l.path)
	}
	return l.inner.Close()
}

// Dial connects to the admin socket. Both the file and the listening process must have a trusted owner.
// The check of the file alone is not enough, because the file could be replaced between that check and the connection.
func Dial(ctx context.Context, path string) (net.Conn, error) {
	info, err := os.Lstat(path)
	switch {
	case err != nil:
		return nil, err
	case info.Mode().Type() != os.ModeSocket:
		return nil, ErrNotSocket
	case !trustedOwner(info.Sys().(*syscall.Stat_t).Uid):
		return nil, ErrSocketOwner
	}

	c, err := new(net.Dialer).DialContext(ctx, "unix", path)
	if err != nil {
		return nil, err
	}
	if uid, known := AccountOf(c); !known || !trustedOwner(uid) {
		c.Close()
		return nil, ErrSocketOwner
	}
	return c, nil
}

// AccountOf returns the user id of the process at the other end of a connection.
func AccountOf(conn net.Conn) (uid uint32, known bool) {
	c, isUnix := conn.(*net.UnixConn)
	if !isUnix {
		return 0, false
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, false
	}

	_ = raw.Control(func(fd uintptr) { // A failure leaves the account unknown.
		if peer, err := peerCredentials(fd); err == nil {
			uid = peer.Uid
			known = true
		}
	})
	return uid, known
}

// trustedOwner reports whether uid is root, the account of this process, or the service's account pace-node.
func trustedOwner(uid uint32) bool {
	if uid == 0 || uint64(uid) == uint64(os.Geteuid()) {
		return true
	}
	u, err := user.Lookup(serviceUser)
	return err == nil && u.Uid == fmt.Sprint(uid)
}
