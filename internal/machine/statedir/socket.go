package statedir

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
)

// maxSocketPath is below every system's limit for the path of a Unix socket. The lowest limit is 104 bytes.
const maxSocketPath = 100

// SocketPath returns the admin socket, or on Windows the named pipe, of the node that uses stateDir.
// pacectl talks to the local node through that socket.
// The path may be in /tmp, where every account can create files. So a client must check the socket's owner.
func SocketPath(stateDir string) string {
	if abs, err := filepath.Abs(stateDir); err == nil {
		stateDir = abs
	}

	if runtime.GOOS == "windows" {
		return fmt.Sprintf(`\\.\pipe\pace-node-%.8x`, sha256.Sum256([]byte(strings.ToLower(stateDir))))
	}
	if path := filepath.Join(stateDir, SocketFile); len(path) <= maxSocketPath {
		return path
	}

	// A path in stateDir would be too long. Use /tmp and not TMPDIR, which differs between a service and a shell.
	return fmt.Sprintf("/tmp/pace-node-%.8x.sock", sha256.Sum256([]byte(stateDir)))
}
