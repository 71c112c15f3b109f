//go:build unix

package darwin

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
)

// openLog is a log that a writer holds open, as launchd does for the daemon.
type openLog struct {
	*os.File
	t *testing.T
}

func newLog(t *testing.T, size int64) openLog {
	file, err := os.OpenFile(t.TempDir()+"/log", os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	log := openLog{file, t}
	log.check(err)
	t.Cleanup(func() { file.Close() })
	log.check(log.Truncate(size))
	return log
}

func (l openLog) check(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l openLog) wantSize(want int64) {
	l.t.Helper()
	info, err := os.Stat(l.Name())
	l.check(err)
	if info.Size() != want {
		l.t.Fatalf("the log has %d bytes, want %d", info.Size(), want)
	}
}

// readCopy also checks that the copy is private.
func (l openLog) readCopy(number int) []byte {
	l.t.Helper()
	file, err := os.Open(fmt.Sprintf("%s.%d.gz", l.Name(), number))
	l.check(err)
	defer file.Close()

	info, err := file.Stat()
	l.check(err)
	if info.Mode() != 0o600 {
		l.t.Errorf("copy %d has the mode %v", number, info.Mode())
	}

	reader, err := gzip.NewReader(file)
	l.check(err)
	content, err := io.ReadAll(reader)
	l.check(err)
	return content
}

func TestRotationKeepsFiveCopies(t *testing.T) {
	log := newLog(t, 0)
	for round := range 7 {
		log.check(log.Truncate(maxLogSize))
		log.check(rotateLog(log.Name()))
		log.wantSize(maxLogSize)

		fmt.Fprint(log, round)
		log.check(rotateLog(log.Name()))
		fmt.Fprint(log, "after")
		log.wantSize(int64(len("after")))
	}

	if copies, _ := filepath.Glob(log.Name() + ".*"); len(copies) != 5 {
		t.Errorf("the copies are %q", copies)
	}
	for number := range 5 {
		content := log.readCopy(number)
		if len(content) != maxLogSize+1 || !bytes.HasSuffix(content, fmt.Append(nil, 6-number)) {
			t.Errorf("copy %d is not the log of round %d", number, 6-number)
		}
	}
}

func TestLogWithoutACopyIsKeptUntilItIsFarTooLarge(t *testing.T) {
	for before, after := range map[int64]int64{10<<20 + 1: 10<<20 + 1, 50 << 20: 50 << 20, 50<<20 + 1: 0} {
		log := newLog(t, before)
		log.check(os.Mkdir(log.Name()+".new", 0o700)) // This makes the copy fail.

		if err := rotateLog(log.Name()); err == nil {
			t.Errorf("%d bytes: no error", before)
		}
		log.wantSize(after)
		if copies, _ := filepath.Glob(log.Name() + ".*"); len(copies) > 0 {
			t.Errorf("the copies are %q", copies)
		}
	}
}

func TestMissingLogOrLinkIsNotRotated(t *testing.T) {
	log := newLog(t, 60<<20)
	link := t.TempDir() + "/link"
	log.check(rotateLog(link))

	log.check(os.Symlink(log.Name(), link))
	log.check(rotateLog(link))
	log.wantSize(60 << 20)
}

// A node with an invalid setting exits at once, and launchd starts it again every ten seconds.
func TestLogIsRotatedBeforeTheNodeStarts(t *testing.T) {
	log := newLog(t, maxLogSize+1)
	startLogRotation(log.Name())
	log.wantSize(0)
}
