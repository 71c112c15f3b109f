package rootshell

import (
	"fmt"
	"io"
	"strings"
	"sync"

	"pace-node/internal/util/display"
)

// limitedBuffer is a buffer that refuses to grow beyond maxAnswer.
type limitedBuffer struct{ data []byte }

func (b *limitedBuffer) Write(data []byte) (int, error) {
	if len(b.data)+len(data) > maxAnswer {
		return 0, errInvalidAnswer
	}
	b.data = append(b.data, data...)
	return len(data), nil
}

// progressWriter calls progress after each write.
type progressWriter struct {
	to       io.Writer
	progress func()
}

func (w progressWriter) Write(data []byte) (int, error) {
	defer w.progress()
	return w.to.Write(data)
}

// exactReader reads a number of bytes, and fails with errInput if there are fewer.
type exactReader struct {
	from io.Reader
	left int64
}

func (r *exactReader) Read(data []byte) (int, error) {
	if r.left == 0 {
		return 0, io.EOF
	}
	n, err := r.from.Read(data[:min(int64(len(data)), r.left)])
	r.left -= int64(n)
	if err != nil && r.left > 0 {
		return n, fmt.Errorf("%w: %v", errInput, err)
	}
	return n, nil
}

// maxShownLines limits what one login prints. A legal notice may fill a screen.
const maxShownLines = 60

// Messages returns a writer for the standard error of an ssh, which also carries what the host prints.
// It passes a limited number of lines on, escaped and with the host's name in front.
func Messages(host string, to io.Writer) io.Writer { return &sshMessages{host: host, to: to} }

type sshMessages struct {
	host string
	to   io.Writer

	mu    sync.Mutex
	line  []byte // unfinished
	last  string
	shown int
}

func (m *sshMessages) Write(text []byte) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, char := range text {
		if char != '\n' {
			m.line = append(m.line[:min(len(m.line), maxQuoted)], char)
			continue
		}

		// With a run of spaces, a host could push its text to the start of the terminal's next line.
		line := strings.Join(strings.Fields(string(m.line)), " ")
		m.line = m.line[:0]
		if line == "" {
			continue
		}
		m.last = line
		if m.shown < maxShownLines {
			m.shown++
			fmt.Fprintln(m.to, display.Sentence(m.host+": "+line))
		}
	}
	return len(text), nil
}

// stopShowing hides all further lines. After the login, they could pose as a question about another host's password.
func (m *sshMessages) stopShowing() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.shown = maxShownLines
	m.last = ""
}

func (m *sshMessages) lastLine() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.last
}
