package agent

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"

	"pace-node/internal/system/durable"
)

// Names in the agent's folder. A configuration is the files that the fleet's helper program has returned for this
// machine. A new configuration is written to staging. A swap then renames current to previous, and staging to current.
// Finally it deletes previous, which may have a key or a password that the helper has withdrawn.
const (
	stagingDir   = "staging"
	currentDir   = "current"
	previousDir  = "previous"
	discardDir   = "discard" // only version 0.1.0 creates it
	manifestFile = "manifest.json"
)

const (
	folderMode  = 0o700
	maxFileSize = 16 << 20 // more than any file that the leader can send
	// On Windows, files inherit the state directory's access list.
	hasModes = runtime.GOOS != "windows"
)

// manifest lists the files of a configuration. Other files in its folder are ignored.
type manifest struct {
	FleetID string          `json:"cluster"`
	Digest  string          `json:"digest"` // depends only on Files
	Files   []manifestEntry `json:"files"`

	WithInventory bool `json:"with_inventory,omitempty"` // see wire.ConfigureBody
	OnlyRow       bool `json:"only_row,omitempty"`       // likewise
}

type manifestEntry struct {
	Path   string `json:"path"`
	Mode   string `json:"mode"`
	SHA256 string `json:"sha256"`
}

func newManifest(fleetID string, files []file) manifest {
	m := manifest{FleetID: fleetID}
	for _, f := range files {
		entry := manifestEntry{Path: f.path, Mode: fmt.Sprintf("%04o", f.mode), SHA256: hash([]byte(f.text))}
		m.Files = append(m.Files, entry)
	}
	m.Digest = m.digest()
	return m
}

func (m manifest) digest() string {
	var text []byte
	for _, f := range m.Files {
		text = fmt.Appendf(text, "%s %s %s\n", f.SHA256, f.Mode, f.Path)
	}
	return hash(text)
}

func (m manifest) has(path string) bool {
	return slices.ContainsFunc(m.Files, func(f manifestEntry) bool { return f.Path == path })
}

func hash(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }

// store is the agent's folder. Names are relative to it, with "/".
type store struct {
	dir       string
	failpoint func(string) // called between the steps, so that a test can crash the node there

	// inPlace is a lock that keeps a swap and a reader of currentDir apart. Send to lock it, and receive to unlock it.
	inPlace chan struct{}
}

func (s store) path(name string) string { return filepath.Join(s.dir, name) }

func (s store) exists(name string) bool {
	_, err := os.Lstat(s.path(name))
	return err == nil
}

// prepare creates the folder, completes an interrupted swap, and removes leftovers.
func (s store) prepare() error {
	if !s.exists(".") {
		return durable.MakeFolder(s.dir)
	}
	if info, err := os.Lstat(s.dir); err != nil || !info.IsDir() {
		return errors.New("it is not a folder")
	}
	if err := os.Chmod(s.dir, folderMode); err != nil {
		return err
	}

	// If staging exists but current does not, a crash has interrupted an install. Use the new configuration if it is
	// complete, and otherwise restore the old one. At the first install there is no old one, which is no error.
	if !s.exists(currentDir) && s.exists(stagingDir) {
		from := stagingDir
		if _, err := s.verify(stagingDir); err != nil {
			from = previousDir
		}
		if err := s.rename(from, currentDir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	_ = os.RemoveAll(s.path(previousDir)) // A failure must not stop the node. The next swap reports it.
	return errors.Join(os.RemoveAll(s.path(stagingDir)), os.RemoveAll(s.path(discardDir)), durable.SweepTemp(s.dir))
}

// install replaces the current configuration. If ctx ends before the swap, nothing changes.
func (s store) install(ctx context.Context, m manifest, files []file) error {
	if err := s.prepare(); err != nil {
		return err
	}
	if err := s.stage(ctx, m, files); err != nil {
		return errors.Join(err, os.RemoveAll(s.path(stagingDir)))
	}
	return s.swap()
}

// swap makes the staged configuration current, and deletes the one that it replaces.
func (s store) swap() error {
	s.inPlace <- struct{}{}
	defer func() { <-s.inPlace }()

	if s.exists(currentDir) {
		if err := os.RemoveAll(s.path(previousDir)); err != nil {
			return err
		}
		s.failpoint("agent.swap.previous.before")
		if err := s.rename(currentDir, previousDir); err != nil {
			return errors.Join(err, s.prepare()) // prepare cleans up, as after a crash.
		}
		s.failpoint("agent.swap.previous.after")
	}

	s.failpoint("agent.swap.current.before")
	if err := s.rename(stagingDir, currentDir); err != nil {
		_ = s.rename(previousDir, currentDir) // If this fails too, prepare completes the swap later.
		return err
	}
	s.failpoint("agent.swap.current.after")

	_ = os.RemoveAll(s.path(previousDir)) // prepare retries this.
	return nil
}

// stage writes a configuration to a new staging folder, and makes it durable. The paths must have been validated.
func (s store) stage(ctx context.Context, m manifest, files []file) error {
	for _, dir := range []string{"", "/ssl", "/policies", "/files"} { // Scripts may rely on these, even if empty.
		if err := os.Mkdir(s.path(stagingDir+dir), folderMode); err != nil {
			return err
		}
	}
	text, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return err
	}

	folders := map[string]bool{}
	for _, f := range append(files, file{path: manifestFile, mode: secretMode, text: string(text) + "\n"}) {
		if err := ctx.Err(); err != nil {
			return err
		}
		name := stagingDir + "/" + f.path
		s.failpoint("agent.stage.file.before")
		if err := create(s.path(name), f); err != nil {
			return err
		}
		s.failpoint("agent.stage.file.after")
		for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
			folders[dir] = true
		}
	}

	// A new file survives a power cut only if the folders above it are synced too.
	for dir := range folders {
		if err := durable.SyncFolder(s.path(dir)); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// create writes a new file with exactly the mode f.mode, whatever the umask.
// The file starts with secretMode, which lets only the owner read it. WriteAndClose then sets f.mode.
func create(name string, f file) error {
	if err := os.MkdirAll(filepath.Dir(name), folderMode); err != nil {
		return err
	}
	out, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, secretMode)
	if err != nil {
		return err
	}

	return durable.WriteAndClose(out, []byte(f.text), f.mode)
}

// rename moves a folder durably.
func (s store) rename(from, to string) error { return durable.Rename(s.path(from), s.path(to)) }

// verify checks a configuration against its manifest. The error is fs.ErrNotExist if there is no manifest.
// If only the files are damaged, it returns the manifest with the error.
func (s store) verify(dir string) (manifest, error) {
	text, _, err := s.read(dir + "/" + manifestFile)
	if err != nil {
		return manifest{}, err
	}
	var stored manifest
	if err := json.Unmarshal(text, &stored); err != nil {
		return manifest{}, fmt.Errorf("%s is invalid: %w", manifestFile, err)
	}
	if stored.Digest != stored.digest() {
		return manifest{}, errors.New(manifestFile + " does not match its own digest")
	}
	_, err = s.load(dir, stored)
	return stored, err
}

// load returns the files that a manifest lists, or an error if one of them differs from it.
func (s store) load(dir string, m manifest) (files []file, _ error) {
	for _, entry := range m.Files {
		allowed, _ := parseMode(entry.Mode)
		data, mode, err := s.read(dir + "/" + entry.Path)
		switch {
		case err != nil: // Do not wrap it, because fs.ErrNotExist means that there is no manifest.
			cause := cmp.Or(errors.Unwrap(err), err)
			return nil, fmt.Errorf("%.128q is missing or unreadable: %.200v", entry.Path, cause)
		case hash(data) != entry.SHA256:
			return nil, fmt.Errorf("%.128q was changed", entry.Path)
		case hasModes && mode&^allowed != 0: // A stricter mode is fine.
			return nil, fmt.Errorf("%.128q has the mode %04o, not %04o", entry.Path, mode, allowed)
		}
		files = append(files, file{path: entry.Path, mode: allowed, text: string(data)})
	}
	return files, nil
}

// read returns a regular file and its permissions. It follows no link out of the folder.
func (s store) read(name string) ([]byte, fs.FileMode, error) {
	root, err := os.OpenRoot(s.dir)
	if err != nil {
		return nil, 0, err
	}
	defer root.Close()

	info, err := root.Lstat(name)
	if err != nil {
		return nil, 0, err
	}
	if !info.Mode().IsRegular() || info.Size() > maxFileSize {
		return nil, 0, fmt.Errorf("%s is too large or not a regular file", name)
	}

	data, err := root.ReadFile(name)
	return data, info.Mode().Perm(), err
}
