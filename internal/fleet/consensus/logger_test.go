package consensus

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// raft reports the newer term only if a heartbeat races with the hand-over, so whole nodes rarely show it.
func TestHandOverIsNotAnError(t *testing.T) {
	for msg, level := range map[string]string{
		"peer has newer term, stopping replication": "INFO",
		"failed to commit logs":                     "ERROR",
	} {
		var out strings.Builder
		newRaftLogger(slog.New(slog.NewTextHandler(&out, nil))).Error(msg)
		if !strings.Contains(out.String(), "level="+level) {
			t.Errorf("got %q, want level %s", &out, level)
		}
	}
}

func TestPromotionIsNotAWarning(t *testing.T) {
	for arg, warns := range map[any]bool{
		raft.Server{Suffrage: raft.Nonvoter}: false,
		raft.Server{Suffrage: raft.Voter}:    true,
		10 * time.Millisecond:                false,
		time.Second:                          true,
	} {
		var out strings.Builder
		log := newRaftLogger(slog.New(slog.NewTextHandler(&out, nil)))
		log.Error("failed to appendEntries to", "arg", arg)
		if strings.Contains(out.String(), "level=WARN") != warns {
			t.Errorf("%v: got %q", arg, &out)
		}
	}
}
