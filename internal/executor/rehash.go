package executor

// A disk can damage a file without changing its stamp. So an untouched file is hashed again before it is reused,
// if its last hash is old. Wrong content or an I/O error is damage, and no other error is.
// A damaged file counts as spoiled: no attempt gets it, and a good copy replaces it; see claim.go.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"syscall"
	"time"

	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
)

// hashLifetime is how long a large file is reused after it was hashed.
const hashLifetime = 24 * time.Hour

// maxHashAge returns how old the hashes of an attempt's large files may be.
// Somebody who runs "pacectl apply" suspects a fault, and a repair has found one.
func (r Request) maxHashAge() time.Duration {
	isApply := func(change terms.Change) bool { return change.Kind == terms.OfApply }
	if r.Repair || slices.ContainsFunc(r.Carried, isApply) {
		return 0
	}
	return hashLifetime
}

// rehash reads each untouched copy of files whose last hash is at least maxAge old, and records the result.
func (a *applier) rehash(files []largeFile, maxAge time.Duration) error {
	byID := map[string]largeFile{}
	for _, file := range files {
		byID[file.ID] = file
	}
	hashed := map[uint64]bool{} // by inode, because several attempts may link to one file

	for path, r := range a.inventory.review() {
		file, isNeeded := byID[r.ID]
		isFresh := hashed[r.Stamp.Inode] || time.Since(time.Unix(r.Hashed, 0)).Abs() < maxAge
		if !isNeeded || r.Spoiled || isFresh {
			continue
		}
		hashed[r.Stamp.Inode] = true

		err := a.verifyCopy(path, file)
		isDamaged := errors.Is(err, signed.ErrDamaged)
		if isDamaged {
			a.Log.Warn("A large file is damaged, and will be copied again. If this repeats, check the disk",
				"event", "file-damaged", "path", path)
		} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("cannot verify %.100q: %w", file.Name, err)
		}
		a.inventory.noteHash(r.Stamp.Inode, isDamaged)
	}
	return nil
}

func (a *applier) verifyCopy(path string, file largeFile) error {
	content, err := a.openCopy(path)
	if err != nil {
		return err
	}
	defer content.Close()
	return readVerified(a.ctx, file, content, func([]byte) error { return nil })
}

// openCopy opens a large file by its path in Home.Dir. A script may have given the file's folder to another user.
// So it follows no link out of Home.Dir, and does not wait for a named pipe.
func (a *applier) openCopy(path string) (*os.File, error) {
	home, err := os.OpenRoot(a.home.Dir)
	if err != nil {
		return nil, err
	}
	defer home.Close()
	return home.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}
