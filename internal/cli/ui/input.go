package ui

import (
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/term"
	"golang.org/x/text/transform"

	"pace-node/internal/util/textfile"
)

// maxLine is far more than the longest passphrase, invite or answer.
const maxLine = 64 << 10

// ReadLine returns one line, without its newline. If the input ends first, it returns what it has read and io.EOF.
// It reads byte by byte, so that it takes nothing after the newline. The next line may answer the next prompt, or be
// the input of the next command in the user's shell script.
func ReadLine(input io.Reader) (string, error) {
	var line []byte
	for len(line) < maxLine {
		var next [1]byte
		if _, err := io.ReadFull(input, next[:]); err != nil {
			return string(line), err
		}
		if next[0] == '\n' {
			return string(line), nil
		}
		line = append(line, next[0])
	}
	return "", fmt.Errorf("the first line of the input is longer than %d KiB", maxLine>>10)
}

// TextOf returns the text of a user's file or pipe, as textfile.Decode does, for ReadLine. It takes no more from input
// than its caller reads, and it ends soon after the longest line.
func TextOf(input io.Reader) io.Reader {
	if IsTerminal(input) { // The decoder would wait for the three bytes of a byte order mark.
		return input
	}
	return io.LimitReader(transform.NewReader(byteByByte{input}, textfile.Decoder()), maxLine+1)
}

// byteByByte keeps a buffered reader from reading ahead.
type byteByByte struct{ io.Reader }

func (r byteByByte) Read(p []byte) (int, error) { return r.Reader.Read(p[:min(len(p), 1)]) }

// IsTerminal reports whether a person types the input.
func IsTerminal(input io.Reader) bool {
	file, ok := input.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// HasInput reports whether input is a file with unread data, or a pipe that has data or may still get some.
// It waits up to timeout for a pipe's writer to close it. It reads nothing, because the data may be the input of the
// next command in the user's shell script.
func HasInput(input io.Reader, timeout time.Duration) bool {
	file, ok := input.(*os.File)
	if !ok || term.IsTerminal(int(file.Fd())) {
		return false
	}

	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
		position, err := file.Seek(0, io.SeekCurrent)
		return err == nil && position < info.Size()
	}
	return pipeHasInput(file, timeout)
}
