package rollout

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/rollout/bundle"
	"pace-node/internal/statedir"
)

// PartSize is how many bytes of a bundle travel in one request or answer.
const PartSize = 256 << 10

const partialSuffix = ".partial"

// maxNeeded covers the newest bundle, the good one and two that are still being applied.
// Without a limit, a forged state could fill the disk.
const maxNeeded = 4

var errInterrupted = api.Refuse("the transfer of the bundle was interrupted", "Push again.")

// store keeps bundle files under their digests. A file gets its name only when it is complete and verified.
type store struct {
	dir         string
	needed      func() []string // returns the digests that the fleet refers to
	downloading chan struct{}   // held during a download

	mu     sync.Mutex
	latest string // digest of the latest transfer that the fleet did not refer to yet
}

func newStore(dir string, needed func() []string) *store {
	return &store{dir: dir, needed: needed, downloading: make(chan struct{}, 1)}
}

// Identify returns the digest and size of a bundle file. It leaves Serial unset.
func Identify(file []byte) fleet.Bundle {
	sum := sha256.Sum256(file)
	return fleet.Bundle{Digest: hex.EncodeToString(sum[:]), Size: int64(len(file))}
}

// path validates b, which comes from another machine, and returns where its file belongs.
func (s *store) path(b fleet.Bundle) (string, error) {
	sum, err := hex.DecodeString(b.Digest)
	if err != nil || len(sum) != sha256.Size || b.Size <= 0 || b.Size > bundle.MaxSize {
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

func (s *store) has(b fleet.Bundle) bool {
	path, err := s.path(b)
	if err != nil {
		return false
	}
	info, err := os.Stat(path)
	return err == nil && info.Size() == b.Size
}

func (s *store) readPart(b fleet.Bundle, offset int64) ([]byte, error) {
	f, err := s.open(b)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	if offset < 0 || offset >= b.Size {
		return nil, errors.New("the offset is outside the bundle")
	}
	part := make([]byte, min(PartSize, b.Size-offset))
	_, err = f.ReadAt(part, offset)
	return part, err
}

// writePart adds the next part of b. Offset 0 starts over, and discards any other transfer that is not needed.
func (s *store) writePart(b fleet.Bundle, offset int64, part []byte) error {
	path, err := s.path(b)
	if err != nil {
		return err
	}
	if int64(len(part)) != min(PartSize, b.Size-offset) {
		return errors.New("a part of the bundle has the wrong size")
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	flags := os.O_RDWR
	if offset == 0 {
		if err := statedir.MakeFolder(s.dir); err != nil {
			return err
		}
		if !slices.Contains(s.kept(), b.Digest) {
			s.latest = b.Digest
		}
		s.pruneLocked()
		flags |= os.O_CREATE // Without O_TRUNC, two transfers of one file cannot spoil each other.
	}

	f, err := os.OpenFile(path+partialSuffix, flags, 0o600)
	if errors.Is(err, os.ErrNotExist) {
		return errInterrupted
	} else if err != nil {
		return err
	}
	defer f.Close()

	if _, err := f.WriteAt(part, offset); err != nil || offset+int64(len(part)) < b.Size {
		return err
	}
	return s.complete(f, b, path)
}

// complete verifies the partial file f and moves it to path, durably.
func (s *store) complete(f *os.File, b fleet.Bundle, path string) error {
	if err := f.Truncate(b.Size); err != nil {
		return err
	}
	sum := sha256.New()
	if _, err := io.Copy(sum, io.NewSectionReader(f, 0, b.Size)); err != nil {
		return err
	}
	if hex.EncodeToString(sum.Sum(nil)) != b.Digest {
		return api.Refuse("the bundle does not match its digest", "Push again.")
	}

	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	return statedir.Rename(f.Name(), path)
}

func (s *store) kept() []string {
	digests := s.needed()
	return digests[:min(len(digests), maxNeeded)]
}

// prune deletes all files but the needed ones and the latest transfer.
func (s *store) prune() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pruneLocked()
}

// pruneLocked ignores errors, because the next transfer prunes again.
func (s *store) pruneLocked() {
	kept := s.kept()
	entries, _ := os.ReadDir(s.dir)
	for _, entry := range entries {
		digest := strings.TrimSuffix(entry.Name(), partialSuffix)
		if digest != s.latest && !slices.Contains(kept, digest) {
			_ = os.Remove(filepath.Join(s.dir, entry.Name()))
		}
	}
}
