// Package store keeps files under their SHA-256 digests. It verifies them, fetches those that are missing or damaged
// from other machines, and deletes those that the fleet no longer needs.
//
// A Shared store holds bundle files: it serves any part of a file to any member. A Pieces store holds the large files
// of those bundles, in pieces. A Private store holds secrets: it has no method that serves parts or lists chunks.
// Each store has its own folder. Only a Shared store may read another Shared one: see Config.Seed.
package store

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"pace-node/internal/format/terms"
	"pace-node/internal/util/async"
)

// A disk can damage a file at any time. But a file may have 64 MiB, and thousands of machines may ask for it.
// So the result of a verification is reused for a while. These constants are the values of maxAge: how old that result
// may be.
const (
	verifyNow    time.Duration = 0              // before this machine reads the file itself
	verifyInUse                = time.Minute    // while machines ask for the file
	verifyAtRest               = 12 * time.Hour // while no machine asks for the file
)

// File identifies a file by its content.
type File struct {
	Digest string // SHA-256, in lowercase hex
	Size   int64  // in bytes; a Private store does not need it
}

// Identify returns the digest and size of data.
func Identify(data []byte) File {
	sum := sha256.Sum256(data)
	return File{Digest: hex.EncodeToString(sum[:]), Size: int64(len(data))}
}

// Config configures a Shared or a Private store.
type Config struct {
	Dir string // created on first use

	// Needs returns the files that the fleet's state refers to, or nil if this machine does not know them.
	// It runs while the store is locked, so that a file is never deleted because of an outdated answer.
	Needs func() *Needs
	// MaxNeeded limits how many needed files are kept. Without a limit, a forged state could fill the disk.
	MaxNeeded int
	// Sources returns the ids of the machines to ask for a file, in order. They need not be trusted.
	Sources func() []string
	// IsVoter reports whether this machine is a voter, whose downloads must not delay the leader's heartbeats.
	// It may be nil.
	IsVoter func() bool
	// Owner says who has made a needed file, such as the key that pushed it. Downloads for different owners do not
	// wait for each other. If Owner is nil, all files have the owner "".
	Owner func(File) string

	// Seed is another Shared store on this machine, or nil. A transfer copies the chunks (pieces of files) that Seed
	// has, instead of receiving them over the network. Seed is only read.
	Seed *Shared

	Logger *slog.Logger
}

// folder is the part that Shared and Private have in common. It is safe for concurrent use.
type folder struct {
	cfg Config
	// fetch gets a file from a source, unless a copy was verified within maxAge.
	fetch    func(ctx context.Context, f File, maxAge time.Duration) error
	wake     async.Signal
	hasFiles atomic.Bool
	// reading has one lock for each file name, which is held while that whole file is read. mu is not held meanwhile,
	// so reading a large file does not block the other files.
	reading async.KeyedLock[string]

	mu      sync.Mutex
	records map[string]record // by digest
	// pending has the arrival times of files that the fleet's state does not name yet, by digest. Such files exist
	// because a new file is copied to the voters first, and is added to the state afterwards.
	pending map[string]time.Time
	// expected has the digest of each owner's latest pending file. When that owner's next file arrives, the earlier one
	// stops being pending and may be deleted. So failed pushes cannot fill the disk. Only Shared uses this field.
	expected map[string]string
}

// record is what a store remembers about a complete file, to avoid reading it again.
type record struct {
	verified time.Time // zero if the file was never verified
	modified time.Time // the modification time that the file had when it was verified
	damaged  bool
	chunks   index // nil until a Shared store needs them
}

func newFolder(cfg Config) *folder {
	return &folder{
		cfg: cfg, wake: make(async.Signal, 1), records: map[string]record{},
		pending: map[string]time.Time{}, expected: map[string]string{},
	}
}

func (s *folder) path(name string) string { return filepath.Join(s.cfg.Dir, name) }

// Has reports whether the store has f, and has not found it damaged. It rarely reads the file.
func (s *folder) Has(f File) bool { return s.verify(f, verifyAtRest) }

// HasUnverified reports whether f is in the folder, and is not known to be damaged.
// Unlike Has, it never reads the file. So it misses damage that no verification has found yet.
func (s *folder) HasUnverified(f File) bool {
	if !terms.ValidDigest(f.Digest) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()

	_, err := os.Stat(s.path(f.Digest))
	return err == nil && !s.records[f.Digest].damaged
}

// verify reports whether the store has an undamaged copy of f. It reads the file unless it has done so within maxAge.
// A damaged file stays until it is replaced, because most of its chunks are still good.
func (s *folder) verify(f File, maxAge time.Duration) bool {
	if !terms.ValidDigest(f.Digest) { // It may come from another machine, and must not lead out of the folder.
		return false
	}
	r, info := s.lookUp(f.Digest)
	if info != nil && !r.isCurrent(info, maxAge) {
		r, info = s.readAgain(f.Digest, maxAge)
	}
	if info == nil || r.damaged {
		return false
	}
	sizeUnknown := f.Size == 0
	return sizeUnknown || f.Size == info.Size()
}

// isCurrent reports whether the file was verified within maxAge, and has not changed since.
func (r record) isCurrent(info os.FileInfo, maxAge time.Duration) bool {
	return time.Since(r.verified) < maxAge && r.modified.Equal(info.ModTime())
}

// lookUp returns what the store remembers about a file. info is nil if the file is missing.
// If a known file has disappeared, lookUp forgets it, and wakes Run to fetch it again.
func (s *folder) lookUp(name string) (r record, info os.FileInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()

	r, known := s.records[name]
	info, err := os.Stat(s.path(name))
	if err != nil && known {
		delete(s.records, name)
		s.Wake()
	}
	return r, info
}

// isUnchanged reports whether a file is still the one that info describes. A transfer may have replaced it, or the
// store may have deleted it. What was read from the earlier file must not be recorded then. The caller holds s.mu.
func (s *folder) isUnchanged(name string, info os.FileInfo) bool {
	now, err := os.Stat(s.path(name))
	return err == nil && now.ModTime().Equal(info.ModTime())
}

// readAgain verifies a file, and returns its record and its info. The info is nil if the file is missing.
// readAgain does not read a file that another caller has verified within maxAge. If the file is replaced during the
// read, readAgain verifies the new file.
func (s *folder) readAgain(digest string, maxAge time.Duration) (record, os.FileInfo) {
	end, _ := s.reading.Take(context.Background(), digest) // It fails only if the context ends.
	defer end()

	for {
		r, info := s.lookUp(digest)
		if info == nil || r.isCurrent(info, maxAge) {
			return r, info
		}
		damaged := checkDigest(s.path(digest), digest) != nil
		if r, recorded := s.recordVerification(digest, info, damaged); recorded {
			return r, info
		}
	}
}

// recordVerification records whether the file that info describes matches its digest, unless that file has changed.
func (s *folder) recordVerification(digest string, info os.FileInfo, damaged bool) (_ record, recorded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.isUnchanged(digest, info) {
		return record{}, false
	}

	last := s.records[digest]
	next := record{verified: time.Now(), modified: info.ModTime(), damaged: damaged}
	stillIntact := !next.damaged && !last.damaged

	switch {
	case next.damaged && !last.damaged:
		s.cfg.Logger.Warn("The file "+s.path(digest)+" is damaged, and will be fetched again. "+
			"If this repeats, check the disk", "event", "file-damaged")
		s.Wake()
	case stillIntact && last.modified.Equal(next.modified):
		next.chunks = last.chunks // The content is the same, so its list of chunks is still right.
	}

	s.records[digest] = next
	return next, true
}

var errWrongDigest = errors.New("the file does not match its digest")

func checkDigest(path, digest string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()

	sum := sha256.New()
	if _, err := io.Copy(sum, file); err != nil {
		return err
	}
	if hex.EncodeToString(sum.Sum(nil)) != digest {
		return errWrongDigest
	}
	return nil
}
