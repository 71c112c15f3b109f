package executor_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pace-node/internal/format/messages"
)

func TestUnreadableScriptIsReportedWithTheCause(t *testing.T) {
	m := newMachine(t, "")
	m.applies(m.bundle(1, "good"))
	script := filepath.Join(m.home.Dir, "1", "bundle", "apply")
	check(t, os.Remove(script))
	check(t, os.Symlink("/proc/self/mem", script)) // Reading its start fails as on a bad disk, even for root.
	_, readErr := os.ReadFile(script)

	check(t, m.start(m.bundle(2, "bad", "exit 1")))
	status := m.ends(online, messages.Failed, 0)
	if status.Reverted || !strings.Contains(status.RevertError, readErr.Error()) {
		t.Errorf("want the revert to fail with %q: %+v", readErr, status)
	}
}
