package rollout

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/rollout/bundle"
)

// PartSize is the most bytes of a bundle that travel in one request or answer.
const PartSize = 256 << 10

// maxNeeded covers the history, the good bundle and two that are still being applied.
// Without a limit, a forged state could fill the disk.
const maxNeeded = fleet.MaxHistory + 3

// A disk can damage a file at any time. But a file may have 64 MiB, and thousands of machines may ask for it.
// So the result of a verification is reused for a while.
const (
	verifyNow    time.Duration = 0              // before this machine reads the file itself
	verifyInUse                = time.Minute    // while machines ask for the file
	verifyAtRest               = 12 * time.Hour // while nobody does
)

// verification is the result of comparing a file with its digest.
type verification struct {
	at       time.Time
	modified time.Time // of the file
	good     bool
}

// store keeps bundle files under their digests. A file gets its name only when it is complete and verified.
type store struct {
	dir         string
	needed      func() []string   // returns the digests that the fleet refers to
	downloading chan struct{}     // held during a download
	damaged     func(path string) // called when a file is found damaged; must not block

	mu       sync.Mutex
	indexes  map[string]index        // of complete files, by digest
	verified map[string]verification // by digest
	// expected is the digest of a file that prune spares, although the fleet may not refer to it yet: a push reaches
	// the voters before it is committed. The next such transfer replaces it, so failed pushes cannot fill the disk.
	expected string
}

func newStore(dir string, needed func() []string) *store {
	return &store{
		dir: dir, needed: needed, downloading: make(chan struct{}, 1), damaged: func(string) {},
		indexes: map[string]index{}, verified: map[string]verification{},
	}
}

// Identify returns the digest and size of a bundle file. It leaves Serial unset.
func Identify(file []byte) fleet.Bundle {
	sum := sha256.Sum256(file)
	return fleet.Bundle{Digest: hex.EncodeToString(sum[:]), Size: int64(len(file))}
}

// isDigest accepts only lowercase. Where file names ignore case, each other spelling would get an index in memory.
func isDigest(name string) bool {
	sum, err := hex.DecodeString(name)
	return err == nil && len(sum) == sha256.Size && hex.EncodeToString(sum) == name
}

// path validates b, which comes from another machine, and returns where its file belongs.
func (s *store) path(b fleet.Bundle) (string, error) {
	if !isDigest(b.Digest) || b.Size <= 0 || b.Size > bundle.MaxSize {
		return "", errors.New("the bundle's digest or size is invalid")
	}
	return filepath.Join(s.dir, b.Digest), nil
}

func (s *store) open(b fleet.Bundle) (*os.File, error) {
	path, err := s.path(b)
	if err != nil {
		return nil, err
	}
	return os.Open(path)
}

// has reports whether the store has a good copy of b. It reads the file unless it has done so within maxAge.
// A damaged file stays until it is replaced, because most of its chunks are still good.
func (s *store) has(b fleet.Bundle, maxAge time.Duration) bool {
	path, err := s.path(b)
	if err != nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()

	info, err := os.Stat(path)
	if err != nil || info.Size() != b.Size {
		return false
	}
	last, known := s.verified[b.Digest]
	if known && last.modified.Equal(info.ModTime()) && time.Since(last.at) < maxAge {
		return last.good
	}

	good := hasDigest(path, b.Digest)
	s.verified[b.Digest] = verification{at: time.Now(), modified: info.ModTime(), good: good}
	if !good || !last.good { // The index may have been built from damaged bytes.
		delete(s.indexes, b.Digest)
	}
	if !good && (last.good || !known) {
		s.damaged(path)
	}
	return good
}

func hasDigest(path, digest string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()

	sum := sha256.New()
	_, err = io.Copy(sum, file)
	return err == nil && hex.EncodeToString(sum.Sum(nil)) == digest
}

// forget drops what is known about a file, after it was replaced.
func (s *store) forget(digest string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.indexes, digest)
	delete(s.verified, digest)
}

func (s *store) readPart(b fleet.Bundle, offset, size int64) ([]byte, error) {
	if size <= 0 || size > PartSize || offset < 0 || offset > b.Size-size {
		return nil, errors.New("the part is too large, or outside the bundle")
	}
	f, err := s.open(b)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	part := make([]byte, size)
	_, err = f.ReadAt(part, offset)
	return part, err
}

// index returns the chunks of a file in the store's folder. Many machines ask for them, so they are built only once.
func (s *store) index(name string) (index, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if chunks, known := s.indexes[name]; known {
		return chunks, nil
	}

	f, err := os.Open(filepath.Join(s.dir, name))
	if err != nil {
		return nil, err
	}
	defer f.Close()

	chunks, err := buildIndex(io.LimitReader(f, bundle.MaxSize))
	if err == nil && isDigest(name) {
		s.indexes[name] = chunks
	}
	return chunks, err
}

func (s *store) kept() []string {
	digests := s.needed()
	return digests[:min(len(digests), maxNeeded)]
}

// expect keeps a file from being pruned before the fleet refers to it.
func (s *store) expect(digest string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.kept(), digest) {
		s.expected = digest
	}
}

// prune deletes all complete files but the needed ones and the expected one.
// It ignores errors, because the next transfer prunes again.
func (s *store) prune() {
	s.mu.Lock()
	defer s.mu.Unlock()

	kept := s.kept()
	entries, _ := os.ReadDir(s.dir)
	for _, entry := range entries {
		if name := entry.Name(); isDigest(name) && name != s.expected && !slices.Contains(kept, name) {
			_ = os.Remove(filepath.Join(s.dir, name))
			delete(s.indexes, name)
			delete(s.verified, name)
		}
	}
}
