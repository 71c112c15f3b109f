package largefiles

// A disk can damage a file without changing its stamp. So an untouched file is hashed again before it is reused,
// if its last hash is old. Wrong content or an I/O error is damage, and no other error is.
// A damaged file counts as spoiled: no attempt gets it, and a good copy replaces it; see claim.go.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
	"time"

	"pace-node/internal/format/signed"
)

// HashLifetime is how long a large file is reused after it was hashed.
const HashLifetime = 24 * time.Hour

// rehash reads each untouched copy of files whose last hash is at least maxAge old, and records the result.
func (c *Copies) rehash(ctx context.Context, files []File, maxAge time.Duration) error {
	byID := map[string]File{}
	for _, file := range files {
		byID[file.ID] = file
	}
	hashed := map[uint64]bool{} // by inode, because several attempts may link to one file

	for path, r := range c.index.review() {
		file, isNeeded := byID[r.ID]
		isFresh := hashed[r.Stamp.Inode] || time.Since(time.Unix(r.Hashed, 0)).Abs() < maxAge
		if !isNeeded || r.Spoiled || isFresh {
			continue
		}
		hashed[r.Stamp.Inode] = true

		err := c.verifyCopy(ctx, path, file)
		isDamaged := errors.Is(err, signed.ErrDamaged)
		if isDamaged {
			c.cfg.Log.Warn("A large file is damaged, and will be copied again. If this repeats, check the disk",
				"event", "file-damaged", "path", path)
		} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("cannot verify %.100q: %w", file.Name, err)
		}
		c.index.noteHash(r.Stamp.Inode, isDamaged)
	}
	return nil
}

func (c *Copies) verifyCopy(ctx context.Context, path string, file File) error {
	content, err := c.openCopy(path)
	if err != nil {
		return err
	}
	defer content.Close()
	return file.Verify(ctx, content)
}

// openCopy opens a large file by its path in Config.Dir. A script may have given the file's folder to another user.
// So it follows no link out of Config.Dir, and does not wait for a named pipe.
func (c *Copies) openCopy(path string) (*os.File, error) {
	home, err := os.OpenRoot(c.cfg.Dir)
	if err != nil {
		return nil, err
	}
	defer home.Close()
	return home.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}
