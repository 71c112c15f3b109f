package workdir

import (
	"bytes"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"pace-node/internal/format/signed"
)

// Quota validates and counts the provisioned files: the files that the helper has returned for this machine.
// They are not signed, so Quota accepts only regular files inside their folder, up to a total number and size.
type Quota struct{ files, bytes int64 }

// Add counts one file, or returns why the file is refused.
func (q *Quota) Add(name string, mode fs.FileMode, size int64) error {
	const mostFiles = 4096

	q.files++
	switch {
	// IsLocal also refuses the special names of Windows, such as NUL and C:x. A backslash is a separator there.
	case !signed.ValidPath(name) || !filepath.IsLocal(name) || strings.Contains(name, `\`):
		return fmt.Errorf("%.100q is not a valid path", name)
	case !mode.IsRegular():
		return fmt.Errorf("%q is not a regular file", name)
	case q.files > mostFiles || size > signed.MaxUnpacked-q.bytes: // The sum of the sizes could overflow.
		return fmt.Errorf("more than %d files or %d MiB", mostFiles, signed.MaxUnpacked>>20)
	}
	q.bytes += size
	return nil
}

// WriteProvisioned validates the provisioned files, and writes them to folder.
func WriteProvisioned(folder string, files map[string][]byte) error {
	var quota Quota
	for name, data := range files {
		if err := quota.Add(name, 0o600, int64(len(data))); err != nil {
			return fmt.Errorf("cannot copy the provisioned files: %w", err)
		}
		if err := CreateFile(filepath.Join(folder, name), 0o600, bytes.NewReader(data)); err != nil {
			return fmt.Errorf("cannot copy the provisioned files: %w", err)
		}
	}
	return nil
}
