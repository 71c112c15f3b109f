package store

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/format/terms"
)

const maxNeeded = 5

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// config is for a store that has one source, and does not know what is needed.
func config(dir string) Config {
	return Config{
		Dir: dir, MaxNeeded: maxNeeded, Logger: slog.New(slog.DiscardHandler),
		Needs: func() *Needs { return nil }, Sources: func() []string { return []string{"voter"} },
	}
}

// link is a machine's connection to a voter. It counts bytes, and can drop.
type link struct {
	voter, machine *Shared
	received       int
	dropAt         int // at this value of received; 0 means never
}

func newLink(t *testing.T) *link {
	l := &link{}
	l.voter = l.newStore(t.TempDir())
	l.machine = l.newStore(t.TempDir())
	return l
}

func (l *link) newStore(dir string) *Shared { return NewShared(config(dir), 64<<20, l.ask) }

func (l *link) ask(_ context.Context, _ string, part Part) ([]byte, error) {
	answer, err := l.voter.Serve(part)
	l.received += len(answer)
	if l.dropAt > 0 && l.received > l.dropAt {
		return nil, errors.New("connection reset")
	}
	return answer, err
}

// offer gives the voter a file.
func (l *link) offer(t *testing.T, file []byte) File {
	b := Identify(file)
	check(t, os.WriteFile(l.voter.path(b.Digest), file, 0o600))
	return b
}

// damage flips a bit. Like a failing disk, it leaves the file's size and time unchanged.
func damage(t *testing.T, path string) {
	info, err := os.Stat(path)
	check(t, err)
	data, err := os.ReadFile(path)
	check(t, err)

	data[len(data)/2] ^= 1
	check(t, os.WriteFile(path, data, 0o600))
	check(t, os.Chtimes(path, info.ModTime(), info.ModTime()))
}

// download returns how many bytes the machine needed for a file.
func (l *link) download(t *testing.T, file []byte) int {
	t.Helper()
	b := l.offer(t, file)
	l.received = 0
	check(t, l.machine.Fetch(t.Context(), b))

	stored, err := os.ReadFile(l.machine.path(b.Digest))
	if err != nil || !bytes.Equal(stored, file) {
		t.Fatalf("the stored file differs: %v", err)
	}
	return l.received
}

func randomBytes(seed byte, size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

func TestOnlyChangedChunksAreDownloaded(t *testing.T) {
	const large = 1 << 20
	l := newLink(t)
	version := func(start, middle string) []byte {
		return slices.Concat([]byte(start), randomBytes(1, large), []byte(middle), randomBytes(2, large))
	}
	l.download(t, version("one", ""))
	if got := l.download(t, version("one, two", "new")); got > large/3 {
		t.Errorf("two small changes took %d bytes", got)
	}

	// What the disk has damaged since is fetched again.
	file := version("three", "new")
	l.download(t, file)
	_, err := l.machine.index(Identify(file).Digest)
	check(t, err)
	check(t, os.WriteFile(l.machine.path(Identify(file).Digest), randomBytes(3, len(file)), 0o600))
	if got := l.download(t, version("four", "new")); got < 2*large {
		t.Errorf("after the damage, the download took only %d bytes", got)
	}
}

func TestDownloadResumesAfterEachDropAndRestart(t *testing.T) {
	const between = 3 * PartSize // bytes between two drops
	l := newLink(t)
	b := l.offer(t, randomBytes(1, 10*PartSize))

	for tries := 1; ; tries++ {
		l.dropAt = l.received + between
		l.machine = l.newStore(l.machine.cfg.Dir)
		if l.machine.Fetch(t.Context(), b) == nil {
			break
		}
		if tries == 6 {
			t.Fatalf("not done after %d bytes of %d", l.received, b.Size)
		}
	}
	if !l.machine.Has(b) {
		t.Error("the file is missing")
	}
}

// A voter does not verify a file for each download, so it may serve damage for a minute. The receiver must notice.
func TestWrongFileIsNeverStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLink(t)
		file := randomBytes(1, PartSize)
		b := l.offer(t, file)
		_, err := l.voter.Serve(Part{File: b})
		check(t, err)

		damage(t, l.voter.path(b.Digest))
		if err := l.machine.Fetch(t.Context(), b); !errors.Is(err, ErrNoCopy) || l.machine.Has(b) {
			t.Fatalf("the wrong file was accepted: %v", err)
		}
		if l.received < len(file)/2 {
			t.Error("the voter has verified the file again for this download")
		}

		time.Sleep(verifyInUse)
		if _, err := l.voter.Serve(Part{File: b}); err == nil {
			t.Error("the voter still serves the damaged file")
		}

		l.voter = newLink(t).voter
		l.download(t, file) // control
	})
}

func TestOnlyTheDamagedChunkIsFetchedAgain(t *testing.T) {
	l := newLink(t)
	file := randomBytes(1, 4*PartSize)
	b := l.offer(t, file)

	l.dropAt = 3 * PartSize
	if l.machine.Fetch(t.Context(), b) == nil {
		t.Fatal("the download was not interrupted")
	}
	l.dropAt = 0
	damage(t, l.machine.path(partialDownload.of("")))
	l.download(t, file)

	damage(t, l.machine.path(b.Digest))
	l.received = 0
	opened, err := l.machine.Open(t.Context(), b)
	check(t, err)
	check(t, opened.Close())
	check(t, checkDigest(opened.Name(), b.Digest))
	if l.received > 3*maxChunk {
		t.Errorf("one bit took %d bytes", l.received)
	}
}

func TestDamageIsFoundInAFileThatNobodyReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLink(t)
		needs := &Needs{
			Required: []File{l.offer(t, randomBytes(1, 100))},
			Optional: []File{l.offer(t, randomBytes(2, 100))},
		}
		l.machine.cfg.Needs = func() *Needs { return needs }
		go l.machine.Run(t.Context())
		synctest.Wait()

		for digest := range needs.digests() {
			damage(t, l.machine.path(digest))
		}
		time.Sleep(24 * time.Hour)
		synctest.Wait()
		for digest := range needs.digests() {
			check(t, checkDigest(l.machine.path(digest), digest))
		}
	})
}

func TestTransferThatFillsTheDiskFreesItAgain(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs /dev/full")
	}
	data := randomBytes(1, minChunk)
	chunks, err := buildIndex(bytes.NewReader(data))
	check(t, err)
	file, err := newLink(t).machine.BeginUpload("", Identify(data), chunks.encode())
	check(t, err)

	check(t, os.Remove(file.path))
	check(t, os.Symlink("/dev/full", file.path))
	if file.Add(0, data) == nil {
		t.Fatal("the disk is not full")
	}
	if _, err := os.Lstat(file.path); err == nil {
		t.Error("the file is still there")
	}
}

func TestDigestHasOneSpelling(t *testing.T) {
	digest := Identify(nil).Digest
	if !terms.ValidDigest(digest) || terms.ValidDigest(strings.ToUpper(digest)) {
		t.Error("only the lowercase digest must be valid")
	}
}

// A hacked leader can forge a state in which every machine needs another file.
func TestForgedStateCannotFillTheDisk(t *testing.T) {
	const last = 2 * maxNeeded
	needs := &Needs{}
	l := newLink(t)
	l.machine.cfg.Needs = func() *Needs { return needs }
	for i := range byte(last + 1) {
		needs.Optional = append(needs.Optional, Identify([]byte{i}))
		l.download(t, []byte{i})
	}

	if files, err := os.ReadDir(l.machine.cfg.Dir); err != nil || len(files) > maxNeeded+1 {
		t.Errorf("%d files are stored: %v", len(files), err)
	}
	for _, i := range []byte{0, 1, 2, last} {
		if !l.machine.Has(Identify([]byte{i})) {
			t.Errorf("control: file %d was deleted", i)
		}
	}
}

// An index comes from another machine. One that passes must cover the file exactly, in parts that fit a request.
func FuzzIndex(f *testing.F) {
	chunks, _ := buildIndex(bytes.NewReader(randomBytes(1, PartSize+1)))
	f.Add(chunks.encode(), int64(PartSize+1))
	f.Add(index{{size: 1 << 31}}.encode(), int64(1<<31))

	f.Fuzz(func(t *testing.T, encoded []byte, size int64) {
		chunks, err := decodeIndex(encoded, size)
		if err != nil || size == 0 {
			return
		}
		p := &Transfer{missing: chunks}
		if offset, part := p.Wanted(); offset != 0 || part <= 0 || part > PartSize || p.Left() != size {
			t.Errorf("it wants %d bytes at %d, and %d of %d in all", part, offset, p.Left(), size)
		}
	})
}

func TestNeighbourCannotReplaceTheListOfChunks(t *testing.T) {
	l := newLink(t)
	b := l.offer(t, randomBytes(1, PartSize))
	forged, err := ListChunks(randomBytes(2, PartSize))
	check(t, err)

	for _, digest := range []string{l.voter.IndexDigest(b), ""} {
		machine := l.newStore(t.TempDir())
		liar := Neighbour{IndexDigest: digest, Ask: func(_ context.Context, part Part) ([]byte, error) {
			if part.Size == 0 {
				return forged, nil
			}
			return randomBytes(2, PartSize)[part.Offset:][:part.Size], nil
		}}
		if err := machine.FetchFromNeighbour(t.Context(), b, liar); !errors.Is(err, ErrNeighbour) {
			t.Errorf("the neighbour is not blamed: %v", err)
		}
		if written, _ := os.ReadFile(machine.path(partialDownload.of(""))); len(written) > 0 {
			t.Errorf("%d forged bytes were written", len(written))
		}

		honest := Neighbour{IndexDigest: digest, Ask: func(_ context.Context, part Part) ([]byte, error) {
			return l.voter.Serve(part)
		}}
		check(t, machine.FetchFromNeighbour(t.Context(), b, honest))
	}
}

func TestUploadsOfTwoSendersDoNotDisturbEachOther(t *testing.T) {
	for rival, survives := range map[string]bool{"thief": true, "": false} { // The same sender is the control.
		cfg := config(t.TempDir())
		cfg.Needs = func() *Needs { return &Needs{} }
		s := NewShared(cfg, 64<<20, nil)
		begin := func(sender string, file []byte) *Transfer {
			chunks, err := ListChunks(file)
			check(t, err)
			transfer, err := s.BeginUpload(sender, Identify(file), chunks)
			check(t, err)
			return transfer
		}

		// The rival begins once during the upload, and once before the fleet's state names the file.
		file := randomBytes(1, PartSize/2)
		transfer := begin("", file)
		check(t, transfer.Add(0, file))
		begin(rival, randomBytes(2, PartSize))
		err := transfer.Complete()
		begin(rival, randomBytes(3, PartSize))
		if got := err == nil && s.Has(transfer.File); got != survives {
			t.Errorf("beside the sender %q, the upload survives: %v", rival, got)
		}
	}
}

// An unfinished file has no stored list of chunks, so it would be read in full at the start of each upload.
func TestUploadReadsNoUnfinishedUploadOfAnotherSender(t *testing.T) {
	file := randomBytes(1, 2*PartSize)
	chunks, err := ListChunks(file)
	check(t, err)

	for sender, wantsAll := range map[string]bool{"": true, "thief": false} { // The same sender is the control.
		s := NewShared(config(t.TempDir()), 64<<20, nil)
		first, err := s.BeginUpload("thief", Identify(file), chunks)
		check(t, err)
		offset, size := first.Wanted()
		check(t, first.Add(offset, file[:size]))

		second, err := s.BeginUpload(sender, Identify(file), chunks)
		check(t, err)
		if got := second.Left() == int64(len(file)); got != wantsAll {
			t.Errorf("the sender %q must send everything: %v", sender, got)
		}
	}
}
