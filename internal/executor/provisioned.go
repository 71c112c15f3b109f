package executor

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"pace-node/internal/signed"
)

// quota validates the files from the leader's helper. They are not signed, so only plain, regular files pass.
type quota struct{ files, bytes int64 }

func (q *quota) add(name string, regular bool, size int64) error {
	const mostFiles = 4096

	q.files++
	switch {
	case !signed.ValidPath(name) || !filepath.IsLocal(name) || strings.Contains(name, `\`):
		return fmt.Errorf("%.100q is not a valid path", name)
	case !regular:
		return fmt.Errorf("%q is not a regular file", name)
	case q.files > mostFiles || size > signed.MaxUnpacked-q.bytes:
		return fmt.Errorf("more than %d files or %d MiB", mostFiles, signed.MaxUnpacked>>20)
	}
	q.bytes += size
	return nil
}

// readFolder calls visit for each file below folder, in sorted order. Names use forward slashes.
func readFolder(folder string, visit func(name string, mode fs.FileMode, data []byte) error) error {
	var q quota
	files := os.DirFS(folder)
	return fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}

		info, err := entry.Info()
		if err != nil {
			return err
		}
		if err := q.add(name, info.Mode().IsRegular(), info.Size()); err != nil {
			return err
		}

		data, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		return visit(name, info.Mode(), data)
	})
}

// writeProvisioned validates the provisioned files, and writes them to folder.
func writeProvisioned(folder string, files map[string][]byte) error {
	var q quota
	for name, data := range files {
		err := q.add(name, true, int64(len(data)))
		if err == nil {
			err = createFile(filepath.Join(folder, name), 0o600, bytes.NewReader(data))
		}
		if err != nil {
			return fmt.Errorf("cannot copy the provisioned files: %w", err)
		}
	}
	return nil
}
