package viassh

// This file shows what a host prints. A hacked host may imitate a prompt, to get another host's password.
// So its text reaches the terminal only in whole lines, and without control characters.

import (
	"bytes"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"pace-node/internal/cli/ui"
	"pace-node/internal/util/display"
)

const (
	// maxShownLines limits what one login prints. A legal notice may fill a screen.
	maxShownLines = 60
	// maxLoginLine is how many bytes of each such line are kept.
	maxLoginLine = 400
	// maxCommandLine is where a line of a command's output is broken, so that it cannot fill the memory.
	maxCommandLine = 16 << 20
)

// slowLogin is how long a login may take before the user is told. It is a variable for the tests.
var slowLogin = 5 * time.Second

// noteSlowLogin names the host if its login takes long. Call stop once the login has worked or failed.
// ssh asks its questions directly on the terminal, so a slow host looks like a user who has not answered yet.
func noteSlowLogin(host string, to io.Writer) (stop func()) {
	written := make(chan struct{})
	timer := time.AfterFunc(slowLogin, func() {
		defer close(written)
		fmt.Fprintf(to, "note: waiting for the login on %s\n", display.Sentence(host))
	})
	return sync.OnceFunc(func() {
		if !timer.Stop() {
			<-written
		}
	})
}

// LoginMessages is the standard error of an ssh, which also carries what the host prints. Call End after the login.
type LoginMessages struct {
	host     string
	to       *sharedWriter
	stopNote func()

	mu    sync.Mutex
	line  []byte // unfinished
	last  string
	shown int
}

// WatchLogin returns a writer that passes a limited number of lines on, in quotes and behind the host's name.
// to may be nil.
func WatchLogin(host string, to io.Writer) *LoginMessages {
	shared := &sharedWriter{to: to}
	return &LoginMessages{host: host, to: shared, stopNote: noteSlowLogin(host, shared)}
}

func (m *LoginMessages) Write(text []byte) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, char := range text {
		if char != '\n' {
			m.line = append(m.line[:min(len(m.line), maxLoginLine)], char)
			continue
		}

		line := strings.Join(strings.Fields(string(m.line)), " ")
		m.line = m.line[:0]
		if line != "" {
			m.last = line
			m.show(newHostKey.ReplaceAllString(line, "Added the host's $1 key to your known hosts."))
		}
	}
	return len(text), nil
}

// newHostKey matches what ssh prints at each first login. Behind the host's name, that is too long for one row.
var newHostKey = regexp.MustCompile(`^Warning: Permanently added '.*' \((\S+)\) to the list of known hosts\.$`)

// show breaks a long line itself. If the terminal did that, the host would choose how the next row begins.
func (m *LoginMessages) show(line string) {
	const leastRoom = 20 // for a very long name or a very narrow terminal
	prefix := display.Sentence(m.host) + ": "
	room := max(ui.MessageWidth()-len(prefix)-len(`""`)-1, leastRoom)

	rest := strconv.QuoteToASCII(line) // Each byte of that takes one column.
	rest = rest[1 : len(rest)-1]
	for ; rest != "" && m.shown < maxShownLines; m.shown++ {
		end := min(len(rest), room)
		if space := strings.LastIndexByte(rest[:end], ' '); end < len(rest) && space > 0 {
			end = space
		}
		fmt.Fprintf(m.to, "%s\"%s\"\n", prefix, rest[:end])
		rest = strings.TrimPrefix(rest[end:], " ")
	}
}

// End hides all further lines, which could appear in the middle of a real question.
func (m *LoginMessages) End() {
	m.stopNote()

	m.mu.Lock()
	defer m.mu.Unlock()
	m.shown = maxShownLines
	m.last = ""
}

// LastLine returns the last line since End, or "". It may say why the connection has ended.
func (m *LoginMessages) LastLine() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.last
}

// sharedWriter lets several goroutines write. It drops everything if to is nil.
type sharedWriter struct {
	mu sync.Mutex
	to io.Writer
}

func (w *sharedWriter) Write(text []byte) (int, error) {
	if w.to == nil {
		return len(text), nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.to.Write(text)
}

// commandOutput passes on what a pacectl on the host prints. That is escaped already, unless the host is hacked.
// Call flush after the last write.
type commandOutput struct {
	to   io.Writer
	line []byte // unfinished
}

// styleOrText matches either one of the styles of package ui, or text up to the next escape character.
var styleOrText = regexp.MustCompile(`(\x1b\[(?:0|1|2|31|33)m|\t)|\x1b?[^\x1b\t]*`)

func (o *commandOutput) Write(text []byte) (int, error) {
	for part := range bytes.Lines(text) {
		o.line = append(o.line, part...)
		if !bytes.HasSuffix(part, []byte("\n")) && len(o.line) < maxCommandLine {
			continue
		}
		if err := o.flush(); err != nil {
			return 0, err
		}
	}
	return len(text), nil
}

func (o *commandOutput) flush() error {
	if len(o.line) == 0 {
		return nil
	}
	line := strings.TrimRight(string(o.line), "\r\n") // ssh ends its own messages with both.
	o.line = o.line[:0]

	var safe strings.Builder
	for _, match := range styleOrText.FindAllStringSubmatch(line, -1) {
		if match[1] == "" {
			match[0] = display.Sentence(match[0])
		}
		safe.WriteString(match[0])
	}
	_, err := fmt.Fprintln(o.to, safe.String())
	return err
}
