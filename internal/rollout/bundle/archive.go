package bundle

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"pace-node/internal/statedir"
)

const (
	maxUnpacked = 256 << 20 // bytes of all files together
	maxFiles    = 4096
	maxPath     = 512 // bytes
)

var (
	privateKey    = regexp.MustCompile(`^\s*-----BEGIN [A-Z ]*PRIVATE KEY-----`)
	shebangWithCR = regexp.MustCompile(`^#!.*\r\n`)
)

// quota counts the files of one folder. Pack and unpack share it, so a push fails before a machine would.
type quota struct{ files, bytes int64 }

func (q *quota) add(name string, regular bool, size int64) error {
	q.files++
	switch {
	case !fs.ValidPath(name) || !filepath.IsLocal(name) || strings.Contains(name, `\`) || len(name) > maxPath:
		return fmt.Errorf("%.100q is not a valid path inside a bundle", name)
	case !regular:
		return fmt.Errorf("%q is not a regular file; replace it with a copy", name)
	case q.files > maxFiles || size > maxUnpacked-q.bytes:
		return fmt.Errorf("more than %d files or %d MiB; let apply download large files", maxFiles, maxUnpacked>>20)
	}
	q.bytes += size
	return nil
}

// readFolder calls visit for each file below folder, in sorted order and without .git. Names use forward slashes.
func readFolder(folder string, visit func(name string, mode fs.FileMode, data []byte) error) error {
	var q quota
	files := os.DirFS(folder)
	return fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && entry.Name() == ".git" {
			return fs.SkipDir
		}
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

// Pack returns folder as a tar.gz. The same files always give the same bytes. Empty folders and .git are left out.
// It fails without a usable apply script, on links and private keys, and above the size limits.
func Pack(folder string) ([]byte, error) {
	if _, err := os.ReadDir(folder); err != nil {
		return nil, fmt.Errorf("cannot pack the bundle: %w", err)
	}
	if findScript(folder, applyScript, "linux") == "" && findScript(folder, applyScript, "windows") == "" {
		return nil, fmt.Errorf("%s has no script named apply (for Windows: apply.ps1 or apply.cmd)", folder)
	}

	var archive bytes.Buffer
	zipped := gzip.NewWriter(&archive)
	files := tar.NewWriter(zipped)
	err := readFolder(folder, func(name string, mode fs.FileMode, data []byte) error {
		return packFile(files, name, mode, data)
	})
	if err := errors.Join(err, files.Close(), zipped.Close()); err != nil {
		return nil, fmt.Errorf("cannot pack %s: %w", folder, err)
	}

	if archive.Len() > MaxArchive {
		return nil, fmt.Errorf("%s packs to more than %d MiB; let apply download large files", folder, MaxArchive>>20)
	}
	return archive.Bytes(), nil
}

func packFile(files *tar.Writer, name string, mode fs.FileMode, data []byte) error {
	isScript := name == applyScript || name == checkScript || name == undoScript
	if privateKey.Match(data) {
		return fmt.Errorf("%q is a private key, and every machine can read a bundle; move it elsewhere", name)
	}
	if isScript && shebangWithCR.Match(data) {
		return fmt.Errorf("%q has Windows line endings (CRLF); save it with Unix line endings (LF)", name)
	}

	h := tar.Header{Name: name, Mode: 0o644, Size: int64(len(data))}
	// Windows has no executable bit, so scripts are also recognized by name and first line.
	if mode&0o100 != 0 || isScript || bytes.HasPrefix(data, []byte("#!")) {
		h.Mode = 0o755
	}

	if err := files.WriteHeader(&h); err != nil {
		return err
	}
	_, err := files.Write(data)
	return err
}

// Systems reports which kinds of operating system have an apply script in a tar.gz.
func Systems(archive io.Reader) (unix, windows bool, err error) {
	err = readArchive(archive, func(file *tar.Header, _ io.Reader) error {
		onWindows := strings.ToLower(file.Name)
		unix = unix || file.Name == applyScript
		windows = windows || onWindows == applyScript+".ps1" || onWindows == applyScript+".cmd"
		return nil
	})
	return unix, windows, err
}

// unpack extracts a tar.gz into a new folder. It creates only regular files, so no path can lead outside.
func unpack(archive io.Reader, folder string) error {
	return readArchive(archive, func(file *tar.Header, content io.Reader) error {
		mode := fs.FileMode(0o644)
		if file.Mode&0o100 != 0 {
			mode = 0o755
		}
		if err := createFile(filepath.Join(folder, file.Name), mode, content); err != nil {
			return fmt.Errorf("cannot unpack the bundle: %w", err)
		}
		return nil
	})
}

// readArchive calls visit for each file of a tar.gz, after validating its name, type and size.
func readArchive(archive io.Reader, visit func(file *tar.Header, content io.Reader) error) error {
	zipped, err := gzip.NewReader(archive)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}

	// This limit also counts tar headers. The quota also counts the holes of sparse files.
	files := tar.NewReader(io.LimitReader(zipped, maxUnpacked+maxFiles*4096))
	var q quota
	for {
		h, err := files.Next()
		if err == io.EOF {
			return nil
		}
		if err == nil {
			err = q.add(h.Name, h.Typeflag == tar.TypeReg, h.Size)
		}
		if err != nil {
			return fmt.Errorf("%w: %w", ErrDamaged, err)
		}

		if err := visit(h, files); err != nil {
			return err
		}
	}
}

// createFile writes a file that must not exist yet, and syncs it.
func createFile(path string, mode fs.FileMode, content io.Reader) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	return errors.Join(err, f.Sync(), f.Close())
}

// syncFolders makes the names of all files below root survive a power cut.
func syncFolders(root string) error {
	return filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}
		return statedir.SyncFolder(path)
	})
}
