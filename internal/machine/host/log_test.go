package host

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
)

func TestTextCannotForgeLinesOrControlATerminal(t *testing.T) {
	for _, bad := range []string{"\n", "\r", "\x1b", "\x00", "\x7f", "\x9b", "\u009b", "\u202e", "\u2028"} {
		var out strings.Builder
		log := slog.New(NewStderr(&out, slog.LevelInfo, "text"))
		log.With("a", bad).Info(bad+"{ø…!>", bad, errors.New(bad), "list", []string{bad})
		line := strings.TrimSuffix(out.String(), "\n")
		if strings.Contains(line, bad) || !strings.Contains(line, "{ø…!>") {
			t.Errorf("%q was logged as %q", bad, line)
		}
	}
}

func TestOnlyTextAboveDebugHidesTheFieldsOfAnEvent(t *testing.T) {
	for _, c := range []struct {
		level       slog.Level
		format, key string
		shown       bool
	}{
		{slog.LevelInfo, "text", "event", false},
		{slog.LevelInfo, "text", "other", true},
		{slog.LevelDebug, "text", "event", true},
		{slog.LevelInfo, "json", "event", true},
	} {
		var out strings.Builder
		slog.New(NewStderr(&out, c.level, c.format)).Info("Done", c.key, "done", "id", "abcdef")
		if strings.Contains(out.String(), "abcdef") != c.shown {
			t.Errorf("%+v: %s", c, &out)
		}
	}
}

func TestSystemLogGetsTheLevelInBothFormats(t *testing.T) {
	for _, format := range []string{"text", "json"} {
		var got Line
		slog.New(NewLog(slog.LevelInfo, format, func(l Line) error { got = l; return nil })).Warn("Full", "disk", "sda")
		if got.Level != slog.LevelWarn || !strings.Contains(got.Full(), "sda") {
			t.Errorf("%s: %+v", format, got)
		}
	}
}
