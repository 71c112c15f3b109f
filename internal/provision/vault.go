package provision

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/statedir"
)

// commitGrace is how long a voter keeps a value that the state does not name yet. Values are copied before the commit.
const commitGrace = time.Minute

// vault holds a voter's secrets, as signed files that are named by their digest. It is safe for concurrent use.
type vault struct {
	dir string // created on first use

	mu sync.Mutex
	// files has every file in dir. The time is when it arrived, or zero once the state has named it.
	files map[string]time.Time
}

func digestOf(signed string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(signed))) }

// openVault lists the folder. After a restart, any file may be waiting for its commit.
func openVault(dir string) (*vault, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot use the folder %s: %w; fix its permissions, or move it away", dir, err)
	}

	v := &vault{dir: dir, files: map[string]time.Time{}}
	for _, entry := range entries {
		v.files[entry.Name()] = time.Now()
	}
	return v, nil
}

func (v *vault) has(digest string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	_, held := v.files[digest]
	return held
}

// empty reports whether there is surely no file. It never waits for the disk.
func (v *vault) empty() bool {
	if !v.mu.TryLock() {
		return false
	}
	defer v.mu.Unlock()
	return len(v.files) == 0
}

// read returns a signed file. It deletes a damaged one, so that the file is copied again.
func (v *vault) read(digest string) (signed string, ok bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if _, held := v.files[digest]; !held {
		return "", false
	}

	data, err := os.ReadFile(filepath.Join(v.dir, digest))
	if err == nil && digestOf(string(data)) == digest {
		return string(data), true
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		_ = v.removeLocked(digest) // The next read tries again.
	}
	return "", false
}

// write stores a signed file durably.
func (v *vault) write(signed string) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.files) >= 2*fleet.MaxSecrets {
		return errors.New("too many values wait for their commit; try again in a minute")
	}

	if err := statedir.MakeFolder(v.dir); err != nil {
		return err
	}
	digest := digestOf(signed)
	if err := statedir.WriteFileAtomic(filepath.Join(v.dir, digest), []byte(signed), 0o600, nil); err != nil {
		return err
	}
	v.files[digest] = time.Now()
	return nil
}

// prune deletes the files that are not needed. It spares those that the state has never named, if they arrived after
// cutoff. It reports whether it has spared any.
func (v *vault) prune(needed map[string]bool, cutoff time.Time) (spared bool, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()

	for digest, arrived := range maps.Clone(v.files) {
		switch {
		case needed[digest]:
			v.files[digest] = time.Time{}
		case arrived.After(cutoff):
			spared = true
		default:
			err = errors.Join(err, v.removeLocked(digest))
		}
	}
	return spared, err
}

func (v *vault) removeLocked(digest string) error {
	err := os.RemoveAll(filepath.Join(v.dir, digest))
	if err == nil {
		delete(v.files, digest)
	}
	return err
}
