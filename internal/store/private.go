package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"pace-node/internal/system/durable"
)

// Private is a store of small files that only voters may read, such as secrets.
//
// Its files travel whole. So there are no chunk lists that could reveal something about a file, and no partial files
// that could outlive it. The caller must authorize a machine before it sends that machine the result of Read or Load.
//
// A new file arrives before its commit, which is the change that adds the file to the fleet's state.
type Private struct {
	*folder
	ask AskFile
}

// AskFile requests a whole file from another machine.
type AskFile func(ctx context.Context, source string, f File) ([]byte, error)

// OpenPrivate returns a Private store. It fails if the folder exists and cannot be listed.
func OpenPrivate(cfg Config, ask AskFile) (*Private, error) {
	entries, err := os.ReadDir(cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot use the folder %s: %w; fix its permissions, or move it away", cfg.Dir, err)
	}

	s := &Private{folder: newFolder(cfg), ask: ask}
	// Run calls fetch for each needed file. A copy that was verified within maxAge needs no download.
	s.fetch = func(ctx context.Context, f File, maxAge time.Duration) (err error) {
		if !s.verify(f, maxAge) {
			_, err = s.download(ctx, f)
		}
		return err
	}

	s.hasFiles.Store(len(entries) > 0)
	for _, entry := range entries { // After a restart, any file may be waiting for its commit.
		s.pending[entry.Name()] = time.Now()
	}
	return s, nil
}

// Empty reports whether the store has no file. It never waits for the disk.
func (s *Private) Empty() bool { return !s.hasFiles.Load() }

// Clear deletes all files now, even those that wait for their commit.
func (s *Private) Clear() error {
	// prune keeps the needed files, and those that arrived after Cutoff. Here, no file is of either kind.
	needNothing := func() *Needs { return &Needs{Cutoff: time.Now()} }
	_, _, err := s.prune(needNothing)
	return err
}

// Read returns this machine's copy of f, unless it is missing or damaged. Each call verifies the digest again.
func (s *Private) Read(f File) (data []byte, ok bool) {
	if !s.verify(f, verifyNow) {
		return nil, false
	}
	data, err := os.ReadFile(s.path(f.Digest))
	return data, err == nil
}

// Load returns the content of f. It fetches f from another machine if this machine's copy is missing or damaged.
// If Load cannot store the fetched file, it returns both the content and an error.
func (s *Private) Load(ctx context.Context, f File) ([]byte, error) {
	if data, ok := s.Read(f); ok {
		return data, nil
	}
	return s.download(ctx, f)
}

func (s *Private) download(ctx context.Context, f File) (data []byte, err error) {
	var noPreferredSources []string
	err = s.trySources(noPreferredSources, func(source string) (err error) {
		data, err = s.ask(ctx, source, f)
		if err == nil && Identify(data).Digest != f.Digest {
			return errWrongDigest
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return data, s.Put(data)
}

// Put stores a file durably. The file then waits for its commit. If none comes within about CommitGrace, the store's
// background loop, Run, deletes the file again.
func (s *Private) Put(data []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	// A full store has MaxNeeded committed files. Leave room for as many that wait for their commit.
	if entries, _ := os.ReadDir(s.cfg.Dir); len(entries) >= 2*s.cfg.MaxNeeded {
		return errors.New("too many values wait for their commit; try again in a minute")
	}

	if err := durable.MakeFolder(s.cfg.Dir); err != nil {
		return err
	}
	digest := Identify(data).Digest
	if err := durable.WriteFileAtomic(s.path(digest), data, 0o600, nil); err != nil {
		return err
	}

	delete(s.records, digest) // Forget the last verification, which may have found an earlier copy damaged.
	s.pending[digest] = time.Now()
	s.hasFiles.Store(true)
	s.Wake() // This machine may have been demoted meanwhile. Run must then delete the file.
	return nil
}
