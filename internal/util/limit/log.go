package limit

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	logInterval = time.Minute
	// maxLogKeys keeps keys that come from the network from filling the memory. All further keys share one entry.
	maxLogKeys = 256
)

// Log writes at most one line a minute for each key. The line's "count" attribute is the number of calls since the
// key's previous line. Log is safe for concurrent use, and starts no timer.
type Log struct {
	logger  *slog.Logger
	maxKeys int

	mu   sync.Mutex
	keys map[string]logEntry
}

type logEntry struct {
	next       time.Time // when the key may be logged again
	suppressed int       // calls since its last line
}

// NewLog returns a Log that writes to logger. A nil logger discards everything.
func NewLog(logger *slog.Logger) *Log { return NewLogWithKeys(logger, maxLogKeys) }

// NewLogWithKeys is NewLog with another limit on the keys, and so on the lines in a minute.
func NewLogWithKeys(logger *slog.Logger, maxKeys int) *Log {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	return &Log{logger: logger, maxKeys: maxKeys, keys: map[string]logEntry{}}
}

// Info logs at level info.
func (l *Log) Info(key, message string, args ...any) { l.At(slog.LevelInfo, key, message, args...) }

// Warn logs at level warn.
func (l *Log) Warn(key, message string, args ...any) { l.At(slog.LevelWarn, key, message, args...) }

// At logs at the given level. args are as for slog.Logger.Log.
func (l *Log) At(level slog.Level, key, message string, args ...any) {
	ctx := context.Background()
	if !l.logger.Enabled(ctx, level) {
		return
	}
	if count, ok := l.allow(time.Now(), key); ok {
		l.logger.Log(ctx, level, message, append(slices.Clip(args), "count", count)...)
	}
}

// allow counts a call for key. It reports whether a line is due, and how many calls that line stands for.
func (l *Log) allow(now time.Time, key string) (count int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if _, known := l.keys[key]; !known && len(l.keys) >= l.maxKeys {
		key = "" // the shared entry
	}

	entry := l.keys[key]
	if now.Before(entry.next) {
		entry.suppressed++
		l.keys[key] = entry
		return 0, false
	}

	// If the table is full, make room: forget the keys whose minute has passed, along with their suppressed calls.
	// A new key cannot use that room until its next call, because this call counts for the shared entry.
	if len(l.keys) >= l.maxKeys {
		maps.DeleteFunc(l.keys, func(_ string, e logEntry) bool { return !now.Before(e.next) })
	}
	l.keys[key] = logEntry{next: now.Add(logInterval)}
	return entry.suppressed + 1, true
}
