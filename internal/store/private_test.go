package store

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"testing"
)

// A learner can reach only Shared.Serve. The two stores are neighbours in the state directory.
func TestSharedStoreRevealsNothingOfAPrivateOne(t *testing.T) {
	dir := t.TempDir()
	shared := new(link).newStore(filepath.Join(dir, "shared"))
	private, err := OpenPrivate(config(filepath.Join(dir, "private")), nil)
	check(t, err)

	secret := randomBytes(1, 3*minChunk)
	f := Identify(secret)
	check(t, private.Put(secret))

	// An upload would be shorter if the store had any of its chunks.
	chunks, err := ListChunks(secret)
	check(t, err)
	upload, err := shared.BeginUpload("", f, chunks)
	check(t, err)
	if upload.Left() != f.Size {
		t.Errorf("the upload needs only %d of %d bytes", upload.Left(), f.Size)
	}

	chunksAndBytes := func(f File) []Part { return []Part{{File: f}, {File: f, Size: f.Size}} }
	for _, name := range []string{f.Digest, "../private/" + f.Digest} {
		for _, part := range chunksAndBytes(File{Digest: name, Size: f.Size}) {
			if answer, err := shared.Serve(part); err == nil || len(answer) > 0 {
				t.Errorf("%+v was answered", part)
			}
		}
	}

	// Controls: the same requests work once the file is in the shared store.
	check(t, upload.Add(0, secret))
	check(t, upload.Complete())
	for _, part := range chunksAndBytes(f) {
		_, err := shared.Serve(part)
		check(t, err)
	}
	upload, err = shared.BeginUpload("", f, chunks)
	if err != nil || upload.Left() != 0 {
		t.Errorf("control: the upload does not use the store's chunks: %v", err)
	}
}

func TestPrivateStoreAcceptsOnlyTheRightFile(t *testing.T) {
	secret := []byte("right")
	answer := []byte("wrong")
	ask := func(context.Context, string, File) ([]byte, error) { return answer, nil }
	private, err := OpenPrivate(config(filepath.Join(t.TempDir(), "private")), ask)
	check(t, err)

	if data, err := private.Load(t.Context(), Identify(secret)); data != nil || err == nil || !private.Empty() {
		t.Errorf("it accepted %q: %v", data, err)
	}

	// Control: the right file is returned, even if the disk cannot store it.
	answer = secret
	check(t, os.WriteFile(private.cfg.Dir, nil, 0o600))
	if data, err := private.Load(t.Context(), Identify(secret)); !bytes.Equal(data, secret) || err == nil {
		t.Errorf("it returned %q: %v", data, err)
	}
}
