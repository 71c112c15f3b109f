//go:build linux && packages

package setup

import (
	"encoding/base64"
	"encoding/hex"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pace-node/test/packages/kit"
)

// This file has the tools that search for leaked secrets.

// leakAsArgument starts a command that keeps its last argument visible, however slowly watchArguments looks.
const leakAsArgument = "sudo -b >/dev/null 2>&1 </dev/null sh -c 'sleep 600; :' "

// startOfInvites returns the text with which each of a fleet's invites starts.
func startOfInvites(t *testing.T, fleetID string) string {
	id, err := hex.DecodeString(fleetID)
	kit.Must(t, err)
	return "pace1-" + base64.RawURLEncoding.EncodeToString(id[:15])
}

// watchArguments collects the argument lists of all processes, also in the hosts, until stop is called.
// It may miss a very short process, but ssh, sudo and "pacectl join" all wait for something.
func watchArguments(t *testing.T) (stop func() string) {
	done, result := make(chan struct{}), make(chan string, 1)
	go func() {
		var lists strings.Builder
		seen := map[string]bool{}
		look := func() {
			files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
			for _, file := range files {
				if list, _ := os.ReadFile(file); !seen[string(list)] {
					seen[string(list)] = true
					lists.Write(list)
				}
			}
		}

		for {
			look()
			select {
			case <-time.After(100 * time.Millisecond):
			case <-t.Context().Done():
				return
			case <-done:
				look()
				result <- lists.String()
				return
			}
		}
	}()
	return func() string {
		close(done)
		return <-result
	}
}

// search returns the places that hold one of the secrets. It leaves out /srv, where the test keeps its own files.
func search(t *testing.T, hosts []*kit.Host, argumentLists string, secrets []string) string {
	var places []string
	for _, secret := range secrets {
		if strings.Contains(argumentLists, secret) {
			places = append(places, "arguments")
		}
	}

	for _, h := range hosts {
		kit.Must(t, os.WriteFile(h.Path("/srv/secrets"), []byte(strings.Join(secrets, "\n")), 0o600))
		found := h.Run("journalctl --sync",
			"if journalctl -o export | grep -qaF -f /srv/secrets; then echo journal; fi",
			"grep -rlsF -f /srv/secrets --exclude-dir=journal /etc /home /root /tmp /var /run /dev/shm || true")
		places = append(places, strings.Fields(found.Output)...)
	}
	return strings.Join(places, " ")
}
