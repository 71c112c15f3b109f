package consensus

import (
	"log/slog"
	"strings"
	"testing"
)

// raft reports the newer term only if a heartbeat races with the hand-over, so whole nodes rarely show it.
func TestHandOverIsNotAnError(t *testing.T) {
	for msg, level := range map[string]string{
		"peer has newer term, stopping replication": "INFO",
		"failed to commit logs":                     "ERROR",
	} {
		var out strings.Builder
		hclogOver(slog.New(slog.NewTextHandler(&out, nil))).Error(msg)
		if !strings.Contains(out.String(), "level="+level) {
			t.Errorf("got %q, want level %s", &out, level)
		}
	}
}
