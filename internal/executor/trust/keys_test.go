package trust_test

import (
	"os"
	"sync"
	"testing"

	"pace-node/internal/executor/trust"
	"pace-node/internal/format/signed"
	"pace-node/test/bundletest"
	"pace-node/test/textforms"
)

func TestKeysAreReadInEveryForm(t *testing.T) {
	line := bundletest.NewKey(t).Public.String() + "\n"
	if _, err := signed.ParseKey([]byte("\ufeff" + line)); err != nil {
		t.Error(err)
	}
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	home := trust.Locate(dir)
	for name, content := range textforms.Of("# comment\n" + line) {
		if err := os.WriteFile(home.KeysFile, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if keys, err := home.Keys(); err != nil || len(keys) != 1 {
			t.Errorf("%s: got %v, %v", name, keys, err)
		}
	}
}

func TestSimultaneousChangesOfTheKeysAllCount(t *testing.T) {
	home := trust.Locate(t.TempDir())
	var keys []signed.Key
	for range 8 {
		keys = append(keys, bundletest.NewKey(t).Public)
	}

	changeAll := func(want int, change func(signed.Key) error) {
		var changes sync.WaitGroup
		for _, key := range keys {
			changes.Go(func() {
				if err := change(key); err != nil {
					t.Error(err)
				}
			})
		}
		changes.Wait()

		if trusted, err := home.Keys(); err != nil || len(trusted) != want {
			t.Fatalf("got %d keys, want %d: %v", len(trusted), want, err)
		}
	}
	changeAll(len(keys), func(key signed.Key) error { return home.Trust(t.Context(), key) })
	changeAll(0, func(key signed.Key) error { return home.Distrust(t.Context(), key.Fingerprint()) })
}
