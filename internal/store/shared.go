package store

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"sync/atomic"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/terms"
	"pace-node/internal/util/async"
)

// PartSize is the most bytes of a file that travel in one request or answer.
const PartSize = 256 << 10

// Shared is a store of files that every member may read, such as bundle files.
// Its files travel in parts, and a receiver asks only for the chunks that it lacks. A chunk is a section of a file that
// is identified by its hash; see chunks.go. A part is the range of bytes that one request asks for.
// A source is a machine that may have the file.
//
// Verifying a file means reading all of it, so the store reuses the result for up to maxAge. That is verifyInUse
// (a minute) while machines ask for the file, and verifyNow (no reuse) before this machine uses the file itself.
//
// Each file has an owner. For a bundle, that is the limited signing key that pushed it, or "" for all other keys.
// Each owner has one download at a time, and waits for no other owner. So a 64 MiB bundle from the key for staging does
// not delay a hotfix from the key for production.
type Shared struct {
	*folder
	ask     AskPart
	maxSize int64

	downloading  async.KeyedLock[string] // held during a download, by the file's owner
	downloadLeft atomic.Int64
}

// Part names some bytes of a file. The Size 0 stands for the file's list of chunks.
type Part struct {
	File         File
	Offset, Size int64
	OfPiece      bool // File is a piece of a large file, which a Pieces store serves
}

var errInvalidPart = errors.New("the part is too large, or outside the bundle")

// isValid reports whether p lies inside its file, and has 1 to PartSize bytes. p may come from another machine.
func (p Part) isValid() bool {
	validSize := p.Size > 0 && p.Size <= PartSize
	insideFile := p.Offset >= 0 && p.Offset <= p.File.Size-p.Size // Offset+Size could overflow.
	return validSize && insideFile
}

// AskPart requests a part from another machine, which answers with Serve.
type AskPart func(ctx context.Context, source string, part Part) ([]byte, error)

// NewShared returns a Shared store for files of up to maxSize bytes.
func NewShared(cfg Config, maxSize int64, ask AskPart) *Shared {
	s := &Shared{folder: newFolder(cfg), ask: ask, maxSize: maxSize}
	s.fetch = func(ctx context.Context, f File, maxAge time.Duration) error {
		return s.download(ctx, s.ownerOf(f), f, maxAge, nil)
	}
	return s
}

// validate checks a File that comes from another machine.
func (s *Shared) validate(f File) error {
	if !terms.ValidDigest(f.Digest) || f.Size <= 0 || f.Size > s.maxSize {
		return errors.New("the bundle's digest or size is invalid")
	}
	return nil
}

// Serve answers another machine's AskPart.
func (s *Shared) Serve(part Part) ([]byte, error) {
	const noCopy = "the machine has no undamaged copy of the bundle"
	if err := s.validate(part.File); err != nil {
		return nil, api.Refuse(noCopy, "")
	}
	if !s.verify(part.File, verifyInUse) {
		return nil, api.Refuse(noCopy, "")
	}

	if part.Size == 0 {
		chunks, err := s.index(part.File.Digest)
		return chunks.encode(), err
	}

	if !part.isValid() {
		return nil, errInvalidPart
	}
	return readPart(s.path(part.File.Digest), part)
}

func readPart(path string, part Part) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	data := make([]byte, part.Size)
	_, err = file.ReadAt(data, part.Offset)
	return data, err
}

// index returns the list of chunks of a file in the store's folder. Many machines ask for that list, so it is built
// only once, and then kept in the file's entry of s.records.
func (s *Shared) index(name string) (index, error) {
	if r, _ := s.lookUp(name); r.chunks != nil {
		return r.chunks, nil
	}

	// Only one caller at a time reads the whole file. The others wait here, and then use its list.
	end, _ := s.reading.Take(context.Background(), name) // It fails only if the context ends.
	defer end()

	r, info := s.lookUp(name)
	switch {
	case info == nil:
		return nil, fs.ErrNotExist
	case r.chunks != nil: // Another caller has just built them.
		return r.chunks, nil
	}

	file, err := os.Open(s.path(name))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	if r.chunks, err = buildIndex(io.LimitReader(file, s.maxSize)); err != nil {
		return nil, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if isComplete := terms.ValidDigest(name); !isComplete { // Only a complete file is named after its digest.
		return r.chunks, nil // A partial file still changes, so its chunks are not kept.
	}
	if s.isUnchanged(name, info) { // A transfer may have replaced the file while buildIndex read it.
		s.records[name] = r
	}
	return r.chunks, nil
}

// Fetch makes sure that the store has f. It tries each source once, beginning with those that are also in preferred.
func (s *Shared) Fetch(ctx context.Context, f File, preferred ...string) error {
	return s.download(ctx, s.ownerOf(f), f, verifyInUse, preferred)
}

// FetchOf makes sure that the store has f, like Fetch. Use it for a file whose owner Config.Owner does not know yet.
//
// The caller must verify owner, or made-up owners could fill the disk. Each owner may leave two files behind: an
// unfinished download, and a complete file that the fleet's state does not name.
func (s *Shared) FetchOf(ctx context.Context, owner string, f File) error {
	return s.download(ctx, owner, f, verifyInUse, nil)
}

func (s *Shared) ownerOf(f File) string {
	if s.cfg.Owner == nil {
		return ""
	}
	return s.cfg.Owner(f)
}

// Open verifies f and opens it. It first replaces a copy that is missing or damaged.
func (s *Shared) Open(ctx context.Context, f File) (*os.File, error) {
	if err := s.download(ctx, s.ownerOf(f), f, verifyNow, nil); err != nil {
		return nil, err
	}
	return os.Open(s.path(f.Digest))
}

// Collect verifies the required files now, and fetches those that are missing or damaged.
func (s *Shared) Collect(ctx context.Context) error {
	return s.fetchAll(ctx, s.needsOrNone().Required, verifyNow)
}

// DownloadLeft returns how many bytes the running downloads still need, or 0.
func (s *Shared) DownloadLeft() int64 { return s.downloadLeft.Load() }

// askSource is an AskPart for one source.
type askSource func(context.Context, Part) ([]byte, error)

func (s *Shared) askVoter(source string) askSource {
	return func(ctx context.Context, part Part) ([]byte, error) { return s.ask(ctx, source, part) }
}

// download fetches f from the first source that delivers it, unless a copy of f was verified within maxAge.
// The sources in preferred are tried first.
func (s *Shared) download(ctx context.Context, owner string, f File, maxAge time.Duration, preferred []string) error {
	downloadFrom := func(source string) error {
		ask := s.askVoter(source)
		chunks, err := ask(ctx, Part{File: f}) // A Part without a size asks for the list of chunks.
		if err != nil {
			return err
		}
		return s.downloadChunks(ctx, owner, f, chunks, ask)
	}
	return s.downloadWith(ctx, owner, f, maxAge, func() error { return s.trySources(preferred, downloadFrom) })
}

// downloadWith calls download, unless a copy of f was verified within maxAge.
// It first waits until the owner has no other download running.
func (s *Shared) downloadWith(
	ctx context.Context, owner string, f File, maxAge time.Duration, download func() error,
) error {
	if err := s.validate(f); err != nil {
		return err
	}
	if s.verify(f, maxAge) { // Check before taking the lock, so that a file that is here waits for no other download.
		return nil
	}

	end, err := s.downloading.Take(ctx, owner)
	if err != nil {
		return err
	}
	defer end()
	if s.Has(f) { // The download that held the lock has fetched it.
		return nil
	}
	return download()
}

// downloadChunks asks one source for those of f's chunks that the store lacks. chunks is their encoded list.
func (s *Shared) downloadChunks(ctx context.Context, owner string, f File, chunks []byte, ask askSource) error {
	transfer, err := s.begin(partialDownload, owner, f, chunks)
	if err != nil {
		return err
	}

	var counted int64 // this download's share of s.downloadLeft
	reportLeft := func(left int64) {
		s.downloadLeft.Add(left - counted)
		counted = left
	}
	defer reportLeft(0)

	window := s.newWindow()
	for transfer.Left() > 0 {
		reportLeft(transfer.Left())
		offset, size := transfer.wanted(window.partSize())

		asked := time.Now()
		data, err := ask(ctx, Part{File: f, Offset: offset, Size: size})
		if err != nil {
			return err
		}
		window.Observe(size, time.Since(asked))

		if int64(len(data)) != size {
			return errMismatch
		}
		if err := transfer.add(data); err != nil {
			return err
		}
	}
	return transfer.Complete()
}

// newWindow returns the window for one download.
func (s *Shared) newWindow() *Window {
	return &Window{ofVoter: s.cfg.IsVoter != nil && s.cfg.IsVoter()}
}

// expect protects a new file from deletion until the fleet's state names it. The owner's previous new file loses that
// protection, so failed pushes cannot fill the disk.
//
// A learner's state never names a file. So the protected file is all that a learner keeps: its latest download.
func (s *Shared) expect(owner, digest string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	needed := s.needsOrNone().limited(s.cfg.MaxNeeded).digests() // the files that stay without protection
	if !needed[digest] {
		delete(s.pending, s.expected[owner])
		s.expected[owner] = digest
		s.pending[digest] = time.Now()
	}
}

// needsOrNone returns the files that the fleet's state names. If this machine does not know them, it returns no files.
func (s *Shared) needsOrNone() *Needs {
	if needs := s.cfg.Needs(); needs != nil {
		return needs
	}
	return &Needs{}
}
