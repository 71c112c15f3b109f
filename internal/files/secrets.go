package files

// This file keeps a secret from coming back that the machine has had to delete.
// The results of the templates go with the secret, and a revert leaves out a file whose result is gone.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"pace-node/internal/bundle/list"
	"pace-node/internal/files/disk"
	"pace-node/internal/files/ledger"
	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

// DeleteRenderedWith deletes the results of those templates in dir that have used the named secret.
func DeleteRenderedWith(dir, secret string) error {
	if _, err := os.Lstat(filepath.Join(dir, secretsDir)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	target, err := Load(dir)
	if err != nil {
		return DeleteRenderedSecrets(dir)
	}

	for _, want := range target.Wants {
		if target.hasUsed(want, secret) && !target.lacksSecret(want) {
			err = errors.Join(err, disk.Plain(durable.Remove(filepath.Join(dir, want.Source))))
		}
	}
	return err
}

// noteSecretsOf records the secrets that a new copy may hold, and forgets the copies that are gone.
func (w *work) noteSecretsOf(saved ledger.Copy, names []string) {
	if !saved.Secret || len(names) == 0 {
		return
	}
	names = slices.Concat(names, w.ledger.CopySecrets[saved.SHA256]) // Two paths may have had the same content.
	noted := map[string][]string{saved.SHA256: slices.Compact(slices.Sorted(slices.Values(names)))}
	for digest, secrets := range w.ledger.CopySecrets {
		if digest != saved.SHA256 && w.hasCopy(secretCopy(digest)) {
			noted[digest] = secrets
		}
	}
	w.ledger.CopySecrets = noted
}

func secretCopy(digest string) ledger.Copy {
	return ledger.Copy{Kind: ledger.File, SHA256: digest, Secret: true}
}

// DeleteCopiesWith deletes the saved copies that may hold the named secret. dir is Machine.Dir.
// That includes each copy whose secrets are unknown.
func DeleteCopiesWith(dir, secret string) error {
	m := Machine{Dir: dir}
	saved, _ := m.readLedger() // A damaged ledger must not keep a secret on the machine.
	stays := map[string]bool{}
	for digest, secrets := range saved.CopySecrets {
		stays[m.copyPath(secretCopy(digest))] = !slices.Contains(secrets, secret)
	}
	return deleteSecretCopiesExcept(dir, stays)
}

// ReportDeletedCopies prints a line for each copy that was saved for this outcome, and has gone with its secret since.
func (o Outcome) ReportDeletedCopies(out io.Writer) {
	for _, path := range slices.Sorted(maps.Keys(o.secretCopies)) {
		if _, err := os.Lstat(o.secretCopies[path]); errors.Is(err, fs.ErrNotExist) {
			fmt.Fprintf(out, "deleted the saved copy of %s, because it may hold a secret that this machine "+
				"no longer gets\n", path)
		}
	}
}

// hasUsed reports whether the template of a file may have used the named secret.
func (t Target) hasUsed(want ledger.Want, secret string) bool {
	if !want.Secret || len(want.Secrets) > 0 {
		return slices.Contains(want.Secrets, secret)
	}

	// The attempt has not saved the names. Its bundle has those that the template mentions.
	encoded, _ := os.ReadFile(filepath.Join(t.Dir, BundleDir, signed.FileList))
	all, err := list.Decode(encoded)
	return err != nil || slices.ContainsFunc(all.Entries, func(e list.Entry) bool {
		return e.To == want.Path && (slices.Contains(e.Secrets, secret) || slices.Contains(e.Secrets, list.AnySecret))
	})
}

// lacksSecret reports whether the result of a file's template was deleted with one of its secrets.
func (t Target) lacksSecret(want ledger.Want) bool {
	if !want.Secret {
		return false
	}
	_, err := os.Lstat(filepath.Join(t.Dir, want.Source))
	return errors.Is(err, fs.ErrNotExist)
}

// decideRevert is decidePlace for a revert. A file that still has its content is no secret to write back.
func (w *work) decideRevert(want ledger.Want, found disk.PathState) (ledger.Step, error) {
	if found.Content == want.Content || !w.target.lacksSecret(want) {
		delete(w.leftOut, want.Path)
		return w.decidePlace(want, found)
	}

	w.leftOut[want.Path] = true
	const why = "this machine no longer has a secret of the previous file"
	return ledger.Step{Record: w.ledger.Records[want.Path], Action: ledger.Leave, Why: why}, nil
}

// rewrite gives a file the access of a change, and takes the content from the file itself.
func (w *work) rewrite(c change) (ledger.Seen, error) {
	var content bytes.Buffer // The result of a template is small.
	if err := w.Tree.Read(w.ctx, c.want.Path, c.Content, &content); err != nil {
		return ledger.Seen{}, err
	}
	return w.Tree.WriteSecret(w.ctx, c.want.Path, &content, c.Content, c.Access)
}

// maxSearched is the size of the largest file that is searched for the trace of a secret, in bytes.
const maxSearched = 1 << 20

// searchFormerSecret says whether a path has an edited file that still holds an earlier fleet's secret.
func (w *work) searchFormerSecret(path string, found disk.PathState) ledger.Finding {
	traces := w.ledger.FormerTraces[path]
	if len(traces) == 0 || found.Kind != ledger.File || slices.Contains(w.ledger.FormerSecrets, found.SHA256) {
		return ledger.HasNoSecret
	}
	return w.search(w.ctx, path, found.Content, traces)
}

// search looks for traces in the file at path, which must hold found.
func (m Machine) search(ctx context.Context, path string, found ledger.Content, traces []ledger.Trace) ledger.Finding {
	var content bytes.Buffer
	if found.Size > maxSearched || m.Tree.Read(ctx, path, found, &content) != nil {
		return ledger.MayHaveSecret
	}
	return ledger.Search(traces, path, content.Bytes())
}
