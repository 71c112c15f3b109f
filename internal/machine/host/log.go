package host

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/term"

	"pace-node/internal/util/display"
	"pace-node/internal/util/redact"
	"pace-node/internal/util/slicesx"
)

// Line is one log record as text. Nothing in it can end a line or control a terminal.
//
// A field named "event" gives a record a stable name for scripts. It also marks the message as complete, which means
// that people can understand it without the other fields, apart from private text: see Short.
type Line struct {
	Time    time.Time
	Level   slog.Level
	Message string
	Fields  []Field

	complete bool // the record has an "event" field, and debug logging is off
}

// Field is one attribute of a Line.
type Field struct{ Key, Value string }

// Full returns the message followed by every field as key=value.
func (l Line) Full() string {
	var b strings.Builder
	b.WriteString(l.Message)
	if len(l.Fields) > 0 {
		b.WriteByte(' ') // With the first field's own space, two spaces separate the fields from the message.
	}

	for _, f := range l.Fields {
		if f.Value == "" || strings.ContainsAny(f.Value, ` "=`) {
			f.Value = strconv.Quote(f.Value)
		}
		b.WriteString(" " + f.Key + "=" + f.Value)
	}
	return b.String()
}

// Short is like Full, but if the record has an "event" field, it keeps only the fields that continue the message.
// While debug logging is on, it keeps all fields.
func (l Line) Short() string {
	if l.complete {
		l.Fields = slicesx.Filter(l.Fields, Field.continuesMessage)
	}
	return l.Full()
}

// continuesMessage reports whether people need f to understand the message.
// Such text is a field only because it is private, so that package redact can find it.
func (f Field) continuesMessage() bool {
	return f.Value != "" && (f.Key == redact.AttrStderr || f.Key == redact.AttrCommand)
}

// NewLog returns a handler that passes each record to write, one at a time.
// If format is "json", the message is the whole record as JSON.
func NewLog(level slog.Leveler, format string, write func(Line) error) slog.Handler {
	if format == "json" {
		return slog.NewJSONHandler(jsonLines(write), &slog.HandlerOptions{Level: level})
	}
	return textHandler{level: level, write: write, mu: new(sync.Mutex)}
}

// jsonLines is an io.Writer that turns each JSON record into a Line. It relies on slog writing a record with one call.
type jsonLines func(Line) error

func (write jsonLines) Write(record []byte) (int, error) {
	var header struct{ Level slog.Level }
	_ = json.Unmarshal(record, &header) // An unreadable level counts as info.
	return len(record), write(Line{Level: header.Level, Message: strings.TrimSpace(string(record))})
}

type textHandler struct {
	level  slog.Leveler
	write  func(Line) error
	mu     *sync.Mutex // shared by all copies
	group  string      // the prefix of each key, such as "raft."
	fields []Field
}

// Enabled implements slog.Handler.
func (h textHandler) Enabled(_ context.Context, level slog.Level) bool {
	return level >= h.level.Level()
}

// Handle implements slog.Handler.
func (h textHandler) Handle(_ context.Context, r slog.Record) error {
	// Clip makes append copy h.fields, which concurrent calls share.
	line := Line{Time: r.Time, Level: r.Level, Message: escape(r.Message), Fields: slices.Clip(h.fields)}
	for a := range r.Attrs {
		line.Fields = append(line.Fields, h.field(a))
		if a.Key == "event" {
			line.complete = h.level.Level() > slog.LevelDebug
		}
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	return h.write(line)
}

// WithAttrs implements slog.Handler.
func (h textHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.fields = slices.Clip(h.fields) // Make append copy the array, which other handlers share.
	for _, a := range attrs {
		h.fields = append(h.fields, h.field(a))
	}
	return h
}

// WithGroup implements slog.Handler.
func (h textHandler) WithGroup(name string) slog.Handler {
	h.group += name + "."
	return h
}

func (h textHandler) field(a slog.Attr) Field {
	return Field{Key: escape(h.group + a.Key), Value: escape(a.Value.Resolve().String())}
}

// escape replaces control characters, invisible characters and invalid UTF-8 by Go escapes.
func escape(s string) string { return display.Replace(s, strconv.IsPrint, display.GoEscape) }

// The ANSI codes of the colours.
const (
	plain  = "0"
	dim    = "2"
	red    = "31"
	yellow = "33"
)

var levelStyles = map[slog.Level]struct{ name, colour string }{
	slog.LevelDebug: {name: "DEBUG", colour: dim},
	slog.LevelInfo:  {name: "INFO ", colour: plain},
	slog.LevelWarn:  {name: "WARN ", colour: yellow},
	slog.LevelError: {name: "ERROR", colour: red},
}

// NewStderr returns a handler for a terminal or a file. format is "text" or "json".
// On a terminal, text has colour and only the time of day. Elsewhere it has no colour, and also the date.
func NewStderr(w io.Writer, level slog.Leveler, format string) slog.Handler {
	if file, ok := w.(*os.File); ok {
		hideFromOthers(file)
	}
	if format == "json" {
		return slog.NewJSONHandler(w, &slog.HandlerOptions{Level: level})
	}

	layout := time.DateTime
	colour := false
	if f, ok := w.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		layout = time.TimeOnly
		colourIsOff := os.Getenv("NO_COLOR") != "" || os.Getenv("TERM") == "dumb"
		colour = !colourIsOff && runtime.GOOS != "windows"
	}
	paint := func(code, text string) string {
		if !colour {
			return text
		}
		return "\x1b[" + code + "m" + text + "\x1b[0m"
	}

	return NewLog(level, format, func(l Line) error {
		style := levelStyles[l.Level]
		prefix := paint(dim, l.Time.Format(layout)) + " " + paint(style.colour, style.name)
		_, err := io.WriteString(w, prefix+" "+l.Short()+"\n")
		return err
	})
}

// hideFromOthers makes a log file private if every account can read it, as an init script's is. A log quotes commands
// and scripts, which may show a password. A file that only a group can read stays as its administrator has made it.
func hideFromOthers(log *os.File) {
	info, err := log.Stat()
	if err == nil && info.Mode().IsRegular() && info.Mode()&0o004 != 0 {
		_ = log.Chmod(info.Mode() &^ 0o077) // It fails only for a file that another account has chosen to share.
	}
}
