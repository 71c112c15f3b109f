//go:build nightly

package local

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"testing"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
)

// Package fleet tests each full list. This test takes the two largest through a real backup file.
func TestOldAndFullFleetIsRestored(t *testing.T) {
	const removals = 51_000 // more than the fleet remembers
	founder, saved := founded(t)
	state, err := fleet.Restore(saved.State)
	if err != nil {
		t.Fatal(err)
	}
	commit := func(c fleet.Payload) {
		if result, err := state.Apply(fleet.Command{Payload: c, At: 1}.Encode()); err != nil || result.Err != "" {
			t.Fatal(c, err, result.Err)
		}
	}

	var ids []string
	for n := 0; !state.View().IsFull(); n++ {
		id := fmt.Sprint("m", n)
		commit(fleet.Approve{Member: fleet.NewMember{ID: id, Key: sha256.Sum256([]byte(id))}})
		ids = append(ids, id)
		if n < removals && len(ids) == fleet.MaxRemoved {
			commit(state.View().Removal(ids...))
			ids = nil
		}
	}

	saved.State = state.View().Snapshot()
	file := filepath.Join(t.TempDir(), "backup")
	if _, err := founder.Backup(file, []byte(words), saved); err != nil {
		t.Fatal(err)
	}
	successor := New(fake{}, settings(t, "--state-dir="+filepath.Join(t.TempDir(), "state")))
	if _, err := successor.restoreFile(file, []byte(words), func(api.RestorePreview) error { return nil }); err != nil {
		t.Fatal(err)
	}
}
