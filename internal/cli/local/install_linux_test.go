package local

import (
	"path/filepath"
	"syscall"
	"testing"

	"pace-node/internal/machine/host"
	"pace-node/internal/machine/statedir"
)

// If an install waits for the pipe, this test times out.
func TestInstallWaitsForNoPipeOfTheService(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"options.yaml", statedir.InviteFile, statedir.ProxyFile} {
		if err := syscall.Mkfifo(filepath.Join(dir, name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	h := &sandboxedService{stored: map[string]host.Setting{"PACE_CONFIG": {Value: dir + "/options.yaml"}}}
	m := New(h, settings(t, "--install-service", "--config=none", "--state-dir="+dir, "--proxy=bob@proxy:3128"))

	if err := m.checkFleetIsKept(t.Context()); err != nil {
		t.Errorf("the install cannot remove the broken setting: %v", err)
	}
	if m.hasInvite() || !m.Proxy().LacksPassword() {
		t.Error("a pipe counts as an invite or a password")
	}
}
