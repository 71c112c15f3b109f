package journal

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"sort"
	"sync"
	"unicode/utf8"

	"pace-node/internal/format/clip"
	"pace-node/internal/format/messages"
)

// MaxPiece is the most bytes in a Piece. In base64, it must fit into the answer to the leader's order.
const MaxPiece = 44 << 10

// Piece is a part of a log, from one script.
type Piece struct {
	Step messages.Step // empty if there is nothing new
	Cut  int64         // how many bytes are missing before Text
	Text []byte
	Next messages.Position // where Text ends
	End  messages.Position // where the log ends for now
}

// Reader reads logs piece by piece. It remembers the segments of one log, because a log may have thousands of
// sections, and each is a piece. The zero value is ready for use.
type Reader struct {
	mu       sync.Mutex
	listed   listing
	segments []segment
}

// listing says when the segments of a log were listed.
type listing struct {
	log       Log
	changedAt int64 // of its folder
	isRunning bool
}

// Read returns the piece that follows a position. isRunning means that the log may still grow.
func (r *Reader) Read(l Log, from messages.Position, isRunning bool) (Piece, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	// If a script prints fast, a segment may be deleted between listing and reading it. So try again.
	const tries = 10
	for try := 1; ; try++ {
		r.update(l, from, isRunning)
		piece, err := l.readOnce(r.segments, from, isRunning)
		if !errors.Is(err, fs.ErrNotExist) || try == tries {
			return piece, err
		}
		r.segments = nil
	}
}

// update lists the segments again, unless the piece after from lies between the first and the last known section.
// The folder's time alone would not do, because it is coarse, and stays the same while a segment grows.
func (r *Reader) update(l Log, from messages.Position, isRunning bool) {
	now := listing{log: l, isRunning: isRunning}
	if folder, err := os.Stat(l.dir); err == nil {
		now.changedAt = folder.ModTime().UnixNano()
	}

	last := len(r.segments) - 1
	if now == r.listed && last >= 0 && from.Section > 0 && from.Section+1 < r.segments[last].start.Section {
		if grown := l.withSizes(r.segments[last:]); len(grown) == 1 {
			r.segments[last] = grown[0]
			return
		}
	}
	r.listed = now
	r.segments = l.segments()
}

func (l Log) readOnce(all []segment, from messages.Position, isRunning bool) (Piece, error) {
	piece := Piece{Next: from, End: from}
	found := sort.Search(len(all), func(i int) bool { return all[i].end().Compare(from) > 0 })
	if found == len(all) {
		return piece, nil
	}

	next := all[found]
	if next.start.Section != from.Section { // The section of from has ended, so continue at the start of the next one.
		from = messages.Position{Section: next.start.Section}
	}
	offset := max(from.Offset, next.start.Offset)
	text, err := l.readSegment(next, offset)
	if err != nil {
		return Piece{}, fmt.Errorf("cannot read the output: %w", err)
	}

	// If more text follows, or may still be printed, don't end the piece in the middle of a character.
	piece.End = all[len(all)-1].end()
	reachesEnd := offset+int64(len(text)) == next.end().Offset
	growing := isRunning && found == len(all)-1
	if !reachesEnd || growing {
		text = wholeCharacters(text)
	}

	piece.Step = next.step
	piece.Cut = offset - max(from.Offset, 0) // The offset comes from the query, so it could be negative.
	piece.Text = text
	piece.Next = messages.Position{Section: next.start.Section, Offset: offset + int64(len(text))}
	if reachesEnd && growing { // Only an incomplete character may remain, which the caller cannot read yet.
		piece.End = piece.Next
	}
	return piece, nil
}

func (l Log) readSegment(s segment, offset int64) ([]byte, error) {
	file, err := os.Open(l.path(s))
	if err != nil {
		return nil, err
	}
	defer file.Close()

	size := min(s.end().Offset-offset, MaxPiece)
	return io.ReadAll(io.NewSectionReader(file, offset-s.start.Offset, size))
}

// wholeCharacters leaves out the first bytes of a character, or of a Windows line ending, whose rest is still to come.
func wholeCharacters(text []byte) []byte {
	for start := len(text) - 1; start >= max(len(text)-utf8.UTFMax, 0); start-- {
		if utf8.RuneStart(text[start]) && !utf8.FullRune(text[start:]) {
			return text[:start]
		}
	}
	return bytes.TrimSuffix(text, []byte("\r"))
}

// Tail returns the last clip.MaxOutput bytes that a step has printed.
func (l Log) Tail(step messages.Step) (text string, found bool) {
	for _, s := range slices.Backward(l.segments()) {
		if s.step != step {
			continue
		}
		if end, err := l.readSegment(s, max(s.start.Offset, s.end().Offset-clip.MaxOutput)); err == nil {
			return clip.Tail(string(end), clip.MaxOutput), true
		}
	}
	return "", false
}
