package values

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"pace-node/internal/files/disk"
	"pace-node/internal/files/ledger"
	"pace-node/internal/machine/host"
	"pace-node/internal/system/durable"
)

const (
	recordFormat durable.Format = 1
	// maxFile is more than the record, or any file of an answer, can have. A larger file is not read.
	maxFile = 16 << 20
)

// record is what a folder remembers about its copy. It is private, because a digest would confirm a guessed password.
type record struct {
	Format durable.Format `json:"format"`
	// Files has the digests of the files that were written, by name. A file is listed before it is written.
	// So during a change, it has both the old digest and the new one.
	Files map[string][]string `json:"files"`
	Group string              `json:"group,omitempty"`
	Done  string              `json:"done,omitempty"` // the command that has succeeded since the last change
}

func (r record) names() []string { return slices.Sorted(maps.Keys(r.Files)) }

func contentOf(data []byte) ledger.Content {
	return ledger.Content{Kind: ledger.File, SHA256: fmt.Sprintf("%x", sha256.Sum256(data)), Size: int64(len(data))}
}

// readRecord returns an empty record for a folder without a copy.
func (f *Folder) readRecord(ctx context.Context) (record, error) {
	found, err := f.look(ctx, recordFile)
	if err != nil || found.Content == (ledger.Content{}) {
		return record{Files: map[string][]string{}}, err
	}

	var kept record
	var text bytes.Buffer
	if err = f.tree.Read(ctx, f.locate(recordFile), found.Content, &text); err == nil {
		err = durable.DecodeJSON(text.Bytes(), recordFormat, &kept)
	}
	isInvalid := func(name string) bool { return !fs.ValidPath(name) }
	if err == nil && (kept.Files == nil || slices.ContainsFunc(kept.names(), isInvalid)) {
		err = errors.New("its list of files is invalid")
	}
	if err != nil {
		return record{}, host.WithFix(err, fmt.Sprintf("cannot read %s: %v", f.locate(recordFile), err),
			"Delete that file and the copied files, and try again.")
	}
	return kept, nil
}

// writeRecord returns once the record would survive a power cut.
func (f *Folder) writeRecord(ctx context.Context, kept record) error {
	kept.Format = recordFormat
	text, err := json.Marshal(kept)
	if err != nil {
		return err
	}
	if err := f.write(ctx, recordFile, text, disk.Private()); err != nil {
		return err
	}
	return f.explain(".", durable.SyncFolder(f.path))
}

func (f *Folder) look(ctx context.Context, name string) (ledger.Found, error) {
	state, err := f.tree.Look(ctx, f.locate(name), ledger.Seen{}, maxFile)
	return state.Found, f.explain(name, err)
}

func (f *Folder) write(ctx context.Context, name string, data []byte, access ledger.Access) error {
	_, err := f.tree.WriteSecret(ctx, f.locate(name), bytes.NewReader(data), contentOf(data), access)
	return f.explain(name, err)
}
