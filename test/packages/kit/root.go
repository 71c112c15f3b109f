//go:build linux && packages

package kit

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
)

// CallRoot plays a hacked service. It sends a call and a file to the host's root unit, and returns the reply.
func (h *Host) CallRoot(call any, file []byte) Result {
	h.t.Helper()
	request, err := json.Marshal(call)
	Must(h.t, err)
	path := filepath.Join(h.t.TempDir(), "call")
	Must(h.t, os.WriteFile(path, append(request, file...), 0o600))
	h.Copy(path, "/root/call")

	h.Write("/srv/call.py", "import socket, sys",
		"root = socket.socket(socket.AF_UNIX)",
		"root.connect(sys.argv[1])",
		"root.sendall(sys.stdin.buffer.read())",
		"root.shutdown(socket.SHUT_WR)",
		"print(root.makefile().readline())")
	return h.Run("runuser -u pace-node -- python3 /srv/call.py " + RootSocket + " </root/call")
}

// AwaitFailedAttempt waits until the executor is idle after a failed attempt.
// Until then, it refuses the method "check".
func (h *Host) AwaitFailedAttempt() {
	h.t.Helper()
	Poll(h.t, "root to be idle", func() (string, bool) {
		reply := h.CallRoot(map[string]string{"method": "check"}, nil).Output
		return reply, strings.Contains(reply, `"phase":"failed"`)
	})
}
