package statedir

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// tempMark is part of the name of every temporary file.
const tempMark = ".tmp-"

// WriteFileAtomic replaces a file durably. Readers see the old or the new content, also after a power cut.
// The file gets exactly mode, whatever the umask. failpoint may be nil.
func WriteFileAtomic(path string, data []byte, mode fs.FileMode, failpoint func(string)) error {
	if failpoint == nil {
		failpoint = func(string) {}
	}

	temp, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+tempMark)
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}

	err = writeAndClose(temp, data, mode)
	if err == nil {
		failpoint("rename.before")
		err = Rename(temp.Name(), path)
	}
	if err != nil {
		os.Remove(temp.Name())
		return fmt.Errorf("write %s: %w", path, err)
	}
	failpoint("rename.after")
	return nil
}

// writeAndClose returns once data is on the disk. It closes f even if it fails.
func writeAndClose(f *os.File, data []byte, mode fs.FileMode) error {
	defer f.Close()

	if _, err := f.Write(data); err != nil {
		return err
	}
	if err := setMode(f, mode); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	return f.Close()
}

// Remove deletes a file durably.
func Remove(path string) error {
	if err := os.Remove(path); err != nil {
		return err
	}
	return SyncFolder(filepath.Dir(path))
}

// SweepTemp removes the temporary files that a crash left in dir. Only the folder's sole writer may call it.
func SweepTemp(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		name := entry.Name()
		temporary := strings.HasPrefix(name, ".") && strings.Contains(name, tempMark)
		if temporary && entry.Type().IsRegular() {
			err = errors.Join(err, os.Remove(filepath.Join(dir, name)))
		}
	}
	return err
}

// MakeFolder durably creates a folder that only this account can enter. An existing folder is not an error.
func MakeFolder(path string) error {
	err := makePrivateDir(path)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return SyncFolder(filepath.Dir(path))
}

// makeParents is a durable os.MkdirAll that ignores the umask.
func makeParents(path string) error {
	parent := filepath.Dir(path)
	if exists(path) || parent == path {
		return nil
	}
	if err := makeParents(parent); err != nil {
		return err
	}

	err := os.Mkdir(path, 0o755)
	if errors.Is(err, fs.ErrExist) { // Another process was faster.
		return nil
	}
	if err != nil {
		return err
	}
	if err := os.Chmod(path, 0o755); err != nil {
		return err
	}
	return SyncFolder(parent)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// readFile reads a regular file of at most limit bytes.
func readFile(path string, limit int64) ([]byte, error) {
	info, err := os.Lstat(path)
	switch {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, errors.New("it is not a file")
	case info.Size() > limit:
		return nil, fmt.Errorf("it has %d bytes, but the limit is %d", info.Size(), limit)
	}
	return os.ReadFile(path)
}

// Seal puts a header line before body: "MAGIC FORMAT SHA-256".
func Seal(magic string, format uint64, body []byte) []byte {
	return append([]byte(header(magic, format, body)+"\n"), body...)
}

// unsealJSON verifies the header that Seal wrote, and decodes the body. A format above known is ErrNewerFormat.
// Like DecodeJSON, it ignores unknown fields.
func unsealJSON(magic string, known uint64, data []byte, v any) error {
	line, body, _ := bytes.Cut(data, []byte("\n"))
	var format uint64
	_, err := fmt.Sscanf(string(line), magic+" %d", &format)
	switch {
	case err != nil || format == 0:
		return errors.New("it is empty, or its header is invalid")
	case format > known:
		return fmt.Errorf("%w: it has format %d, and this version reads up to %d", ErrNewerFormat, format, known)
	case string(line) != header(magic, format, body):
		return errors.New("its checksum is wrong")
	}
	return json.Unmarshal(body, v)
}

// jsonFormat is the newest format of plain JSON documents that this version reads.
const jsonFormat = 1

// DecodeJSON decodes a stored JSON object. It ignores unknown fields, so the next write drops them.
// The field "format" is 1 if it is absent. A later version raises it for a change that this one must not ignore or
// drop, and the error is then ErrNewerFormat.
func DecodeJSON(data []byte, v any) error {
	var document struct {
		Format uint64 `json:"format"`
	}
	if err := json.Unmarshal(data, &document); err != nil {
		return err
	}
	if document.Format > jsonFormat {
		return fmt.Errorf("%w: it has format %d, and this version reads up to %d, so upgrade pace-node",
			ErrNewerFormat, document.Format, jsonFormat)
	}
	return json.Unmarshal(data, v)
}

func header(magic string, format uint64, body []byte) string {
	return fmt.Sprintf("%s %d %x", magic, format, sha256.Sum256(body))
}
