package rollout

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"pace-node/internal/fleet"
	"pace-node/internal/wire"
	"pace-node/test/bundletest"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// link is a machine's connection to a voter. It counts bytes, and can drop.
type link struct {
	Node
	voter, machine *Service
	received       int
	dropAt         int // at this value of received; 0 means never
}

func newLink(t *testing.T) *link {
	none := func() []string { return nil }
	l := &link{voter: &Service{store: newStore(t.TempDir(), none)}}
	l.machine = &Service{node: l, store: newStore(t.TempDir(), none)}
	return l
}

func (l *link) Call(_ context.Context, _ string, _ wire.Verb, payload []byte) ([]byte, error) {
	answer, err := l.voter.ServePart(payload)
	l.received += len(answer)
	if l.dropAt > 0 && l.received > l.dropAt {
		return nil, errors.New("connection reset")
	}
	return answer, err
}

// offer gives the voter a file.
func (l *link) offer(t *testing.T, file []byte) fleet.Bundle {
	b := Identify(file)
	check(t, os.WriteFile(filepath.Join(l.voter.store.dir, b.Digest), file, 0o600))
	return b
}

// download returns how many bytes the machine needed for a file.
func (l *link) download(t *testing.T, file []byte) int {
	t.Helper()
	b := l.offer(t, file)
	l.received = 0
	check(t, l.machine.downloadFrom(t.Context(), "voter", b))

	stored, err := os.ReadFile(filepath.Join(l.machine.store.dir, b.Digest))
	if err != nil || !bytes.Equal(stored, file) {
		t.Fatalf("the stored file differs: %v", err)
	}
	return l.received
}

func noise(seed byte, size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

func TestOnlyChangedFilesAreDownloaded(t *testing.T) {
	const large = 1 << 20
	l := newLink(t)
	key := bundletest.NewKey(t)
	folder := map[string]string{"apply": "one", "b": string(noise(1, large)), "d": string(noise(2, large))}
	l.download(t, key.Bundle(t, "fleet", 1, folder))

	folder["apply"] = "one\ntwo"
	folder["c"] = "between the large files"
	if got := l.download(t, key.Bundle(t, "fleet", 2, folder)); got > large/3 {
		t.Errorf("two small changes took %d bytes", got)
	}

	// What the disk has damaged since is fetched again.
	file := key.Bundle(t, "fleet", 3, folder)
	l.download(t, file)
	_, err := l.machine.store.index(Identify(file).Digest)
	check(t, err)
	check(t, os.WriteFile(filepath.Join(l.machine.store.dir, Identify(file).Digest), noise(3, len(file)), 0o600))
	if got := l.download(t, key.Bundle(t, "fleet", 4, folder)); got < 2*large {
		t.Errorf("after the damage, the download took only %d bytes", got)
	}
}

func TestDownloadResumesAfterEachDropAndRestart(t *testing.T) {
	const between = 3 * PartSize // bytes between two drops
	l := newLink(t)
	b := l.offer(t, noise(1, 10*PartSize))

	for tries := 1; ; tries++ {
		l.dropAt = l.received + between
		l.machine.store = newStore(l.machine.store.dir, l.machine.store.needed)
		if l.machine.downloadFrom(t.Context(), "voter", b) == nil {
			break
		}
		if tries == 6 {
			t.Fatalf("not done after %d bytes of %d", l.received, b.Size)
		}
	}
	if !l.machine.store.has(b, verifyNow) {
		t.Error("the file is missing")
	}
}

func TestWrongFileIsNeverStored(t *testing.T) {
	l := newLink(t)
	file := noise(1, PartSize)
	b := l.offer(t, file)
	check(t, os.WriteFile(filepath.Join(l.voter.store.dir, b.Digest), noise(2, PartSize), 0o600))
	if err := l.machine.downloadFrom(t.Context(), "voter", b); err == nil || l.machine.store.has(b, verifyNow) {
		t.Fatalf("the wrong file was accepted: %v", err)
	}

	l.voter = newLink(t).voter
	l.download(t, file) // control
}

func TestTransferThatFillsTheDiskFreesItAgain(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs /dev/full")
	}
	data := noise(1, minChunk)
	chunks, err := buildIndex(bytes.NewReader(data))
	check(t, err)
	file, err := newLink(t).machine.store.begin(partialUpload, Identify(data), chunks.encode())
	check(t, err)

	check(t, os.Remove(file.path))
	check(t, os.Symlink("/dev/full", file.path))
	if file.add(0, data) == nil {
		t.Fatal("the disk is not full")
	}
	if _, err := os.Lstat(file.path); err == nil {
		t.Error("the file is still there")
	}
}

func TestDigestHasOneSpelling(t *testing.T) {
	digest := Identify(nil).Digest
	if !isDigest(digest) || isDigest(strings.ToUpper(digest)) {
		t.Error("only the lowercase digest must be valid")
	}
}

// A hacked leader can forge a state in which every machine needs another file.
func TestForgedStateCannotFillTheDisk(t *testing.T) {
	const last = 2 * maxNeeded
	var needed []string
	l := newLink(t)
	l.machine.store.needed = func() []string { return needed }
	for i := range byte(last + 1) {
		needed = append(needed, Identify([]byte{i}).Digest)
		l.download(t, []byte{i})
	}

	if files, err := os.ReadDir(l.machine.store.dir); err != nil || len(files) > maxNeeded+1 {
		t.Errorf("%d files are stored: %v", len(files), err)
	}
	for _, i := range []byte{0, 1, 2, last} {
		if !l.machine.store.has(Identify([]byte{i}), verifyNow) {
			t.Errorf("control: file %d was deleted", i)
		}
	}
}

// An index comes from another machine. One that passes must cover the file exactly, in parts that fit a request.
func FuzzIndex(f *testing.F) {
	chunks, _ := buildIndex(bytes.NewReader(noise(1, PartSize+1)))
	f.Add(chunks.encode(), int64(PartSize+1))
	f.Add(index{{size: 1 << 31}}.encode(), int64(1<<31))

	f.Fuzz(func(t *testing.T, encoded []byte, size int64) {
		chunks, err := decodeIndex(encoded, size)
		if err != nil || size == 0 {
			return
		}
		p := &partial{missing: chunks}
		if offset, part := p.wanted(); offset != 0 || part <= 0 || part > PartSize || p.missingBytes() != size {
			t.Errorf("it wants %d bytes at %d, and %d of %d in all", part, offset, p.missingBytes(), size)
		}
	})
}
