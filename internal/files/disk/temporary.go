package disk

// A new file has a temporary name until it is complete. Patterns such as conf.d/* and *.conf do not match that name,
// and cron, sudo and logrotate ignore it.

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
)

const (
	temporaryPrefix = ".pace-node."
	temporarySuffix = ".tmp~"

	// privateLink is the name of a new link in its temporary folder.
	privateLink = "link"
)

// temporaryName is random, so that no user can put a folder of that name in our way.
func temporaryName() string { return temporaryPrefix + rand.Text() + temporarySuffix }

// RemoveTemporaries deletes what a crash may have left in the folder of path.
func (t Tree) RemoveTemporaries(ctx context.Context, path string) {
	parent, err := t.parentOf(path, false)
	if err != nil {
		return
	}
	defer parent.Close()
	listing, err := parent.Open(".")
	if err != nil {
		return
	}
	defer listing.Close()

	// Read in portions, because a user may have filled her folder with millions of names.
	for err == nil && ctx.Err() == nil {
		var names []string
		names, err = listing.Readdirnames(1000)
		for _, name := range names {
			if strings.HasPrefix(name, temporaryPrefix) && strings.HasSuffix(name, temporarySuffix) {
				parent.removeTemporary(name)
			}
		}
	}
}

// removeTemporary ignores errors, because what stays does no harm.
// It is not recursive: alice could give that name to a folder that she may not delete.
func (f *folder) removeTemporary(name string) {
	if err := f.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		_ = f.Remove(filepath.Join(name, privateLink))
		_ = f.Remove(name)
	}
}
