package files

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/templates"
	"pace-node/internal/files/disk"
	"pace-node/internal/files/ledger"
	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

// These are in the folder of an attempt. They let a revert place that attempt's files again, exactly as they were.
const (
	// BundleDir has the unpacked bundle.
	BundleDir = "bundle"

	wantsFile   = "files.json"
	renderedDir = "rendered"         // the results of templates, named by their digests
	secretsDir  = "rendered-secrets" // the same for templates that have used a secret
)

// Target is the files of one attempt.
type Target struct {
	Dir   string        `json:"-"` // the attempt's folder
	Wants []ledger.Want `json:"wants"`

	Variables []string `json:"-"` // the machine's values, for its scripts; only Render sets them

	HasRejoined bool `json:"-"` // see ledger.Pass
}

// Render reads the list of the bundle in dir, selects a machine's entries, and runs their templates.
// It writes only to dir, and does not wait for the disk.
func Render(dir string, machine list.Machine, secrets templates.Secrets) (Target, error) {
	bundle, err := os.OpenRoot(filepath.Join(dir, BundleDir))
	if err != nil {
		return Target{}, err
	}
	defer bundle.Close()
	encoded, err := bundle.ReadFile(signed.FileList)
	if err != nil {
		return Target{}, err
	}
	all, err := list.Decode(encoded)
	if err != nil {
		return Target{}, err
	}

	if err := all.CheckClaimedName(machine); err != nil {
		return Target{}, err
	}

	renderer, err := templates.NewRenderer(all)
	if err != nil {
		return Target{}, err
	}

	target := Target{Dir: dir}
	target.Variables, _ = renderer.Variables(machine.Name) // push has checked that nothing reads those left out.
	for _, entry := range all.For(machine) {
		want := ledger.Want{
			Path: entry.To, Executable: entry.Executable, Owner: entry.Owner, Mode: entry.NamedMode(),
			Keep: entry.Keep, Then: entry.Then,
		}
		switch {
		case entry.Link != "":
			want.Content = ledger.Content{Kind: ledger.Link, Target: entry.Link}
		case entry.Large.SHA256 != "":
			want.Content = ledger.Content{Kind: ledger.File, SHA256: entry.Large.SHA256, Size: entry.Large.Size}
			want.Source = path.Join(BundleDir, entry.From)
		case entry.From != "":
			text, err := bundle.ReadFile(entry.From)
			if err != nil {
				return Target{}, err
			}
			want.Content = contentOf(text)
			want.Source = path.Join(BundleDir, entry.From)
			if entry.Template {
				rendered, err := renderer.Render(entry, text, machine, noting(secrets, &want.Secrets))
				if err != nil {
					return Target{}, err
				}
				if want.Version, want.Source, err = keepRendered(dir, rendered); err != nil {
					return Target{}, err
				}
				for _, name := range want.Secrets {
					if value, has := secrets(name); has {
						want.Traces = append(want.Traces, ledger.TraceOf(want.Path, rendered.Content, value))
					}
				}
			}
		}
		target.Wants = append(target.Wants, want)
	}

	encoded, _ = json.Marshal(target) // It holds only strings and numbers.
	return target, os.WriteFile(filepath.Join(dir, wantsFile), encoded, 0o600)
}

// noting returns secrets, and adds the name of each that is asked for to names.
func noting(secrets templates.Secrets, names *[]string) templates.Secrets {
	return func(name string) ([]byte, bool) {
		if !slices.Contains(*names, name) {
			*names = append(*names, name)
		}
		return secrets(name)
	}
}

func contentOf(data []byte) ledger.Content {
	return ledger.Content{Kind: ledger.File, SHA256: fmt.Sprintf("%x", sha256.Sum256(data)), Size: int64(len(data))}
}

// keepRendered writes the result of a template to the folder of an attempt. source is its path in that folder.
func keepRendered(dir string, rendered templates.Rendered) (version ledger.Version, source string, err error) {
	version = ledger.Version{Content: contentOf(rendered.Content), Secret: rendered.UsesSecret}
	folder := renderedDir
	if version.Secret {
		folder = secretsDir
	}
	if err := os.MkdirAll(filepath.Join(dir, folder), 0o700); err != nil {
		return version, "", err
	}

	source = path.Join(folder, version.SHA256)
	if err := os.WriteFile(filepath.Join(dir, source), rendered.Content, 0o600); err != nil {
		// The error must not have the digest; see nameOfSource.
		return version, "", &fs.PathError{Op: "write to", Path: filepath.Join(dir, folder), Err: disk.Plain(err)}
	}
	return version, source, nil
}

// wantsFormat is the format of wantsFile.
const wantsFormat durable.Format = 1

// Load returns what Render has returned for dir.
func Load(dir string) (Target, error) {
	target := Target{Dir: dir}
	encoded, err := os.ReadFile(filepath.Join(dir, wantsFile))
	if err == nil {
		err = durable.DecodeJSON(encoded, wantsFormat, &target)
	}
	if err != nil {
		return Target{}, fmt.Errorf("cannot read the attempt's list of files: %w", err)
	}
	return target, nil
}

// DeleteRenderedSecrets deletes the results of those templates in dir that have used a secret.
func DeleteRenderedSecrets(dir string) error {
	folder := filepath.Join(dir, secretsDir)
	if info, err := os.Lstat(dir); err != nil || !info.IsDir() {
		return nil
	}
	if _, err := os.Lstat(folder); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(os.RemoveAll(folder), durable.SyncFolder(dir))
}
