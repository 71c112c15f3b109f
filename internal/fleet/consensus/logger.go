package consensus

import (
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"pace-node/internal/util/limit"
)

// raftLogger passes raft's warnings and errors to slog, rate-limited. It discards the other levels.
type raftLogger struct {
	hclog.Logger
	log *limit.Log
}

func newRaftLogger(logger *slog.Logger) hclog.Logger {
	return raftLogger{Logger: hclog.NewNullLogger(), log: limit.NewLog(logger)}
}

// Warn logs at debug level, because raft warns about every normal election.
func (r raftLogger) Warn(message string, args ...any) {
	rateLimitKey := message
	r.log.At(slog.LevelDebug, rateLimitKey, "raft: "+message, args...)
}

// Error logs one of raft's errors. Some errors occur at any restart or leadership transfer. Error recognizes those by
// raft's exact text, lowers their level, and rewords the ones that an administrator will see.
func (r raftLogger) Error(message string, args ...any) {
	level := slog.LevelError
	text := "raft: " + message

	switch message {
	case "failed to decode incoming command", "failed to flush response",
		"failed to pipeline appendEntries", "failed to start pipeline replication to":
		level = slog.LevelDebug
	case "failed to heartbeat to", "failed to appendEntries to", "failed to make requestVote RPC":
		level = slog.LevelWarn
		text = "Cannot reach another voter. Retrying"
		if slices.ContainsFunc(args, tooEarlyToWarn) {
			level = slog.LevelDebug
		}
	case "failed to install snapshot", "failed to send snapshot to":
		level = slog.LevelWarn
		text = "Cannot copy the fleet's state between voters. Retrying"
	case "peer has newer term, stopping replication":
		level = slog.LevelInfo
		text = "Another voter is taking over leadership"
	}

	if slices.ContainsFunc(args, harmless) {
		level = slog.LevelDebug
	}
	rateLimitKey := level.String() + text // With the level in the key, a debug line cannot suppress a warning.
	r.log.At(level, rateLimitKey, text, args...)
}

// tooEarlyToWarn reports whether an argument of raft's log line shows that the unreachable voter may just be starting.
// arg is the voter itself, or the time until raft's next try.
// The leader often dials a new voter just before that voter is ready. If heartbeats keep failing, they still warn.
func tooEarlyToWarn(arg any) bool {
	switch arg := arg.(type) {
	case raft.Server:
		return arg.Suffrage == raft.Nonvoter // The machine is still being promoted.
	case time.Duration:
		return arg < 50*time.Millisecond // Raft's backoff is this short only after the first few failed heartbeats.
	}
	return false
}

// harmless reports whether a log argument only says that this node is shutting down, or that a log entry is missing.
// If a voter needs an entry that the leader has already deleted, raft sends that voter a snapshot instead.
func harmless(arg any) bool {
	err, _ := arg.(error)
	return errors.Is(err, ErrClosed) || errors.Is(err, raft.ErrRaftShutdown) || errors.Is(err, raft.ErrLogNotFound)
}
