//go:build linux && packages

package kit

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestGuardReportsChanges(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string, mode fs.FileMode) {
		t.Helper()
		path := filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(path), 0o755)
		if err == nil {
			err = os.WriteFile(path, []byte(text), mode)
		}
		if err == nil {
			err = os.Chmod(path, mode)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	look := func() map[string]string {
		t.Helper()
		got, err := snapshot([]string{dir + "/pace-node*"})
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	write("pace-node/kept", "a", 0o644)
	write("pace-node/edited", "a", 0o644)
	write("pace-node/opened", "a", 0o600)
	write("pace-node/removed", "a", 0o644)
	write("other", "a", 0o644)
	before := look()
	write("pace-node/edited", "b", 0o644)
	write("pace-node/opened", "a", 0o644)
	write("other", "b", 0o644)
	write("pace-node.service", "", 0o644)
	if err := os.Remove(filepath.Join(dir, "pace-node/removed")); err != nil {
		t.Fatal(err)
	}
	want := []string{"pace-node.service is new", "pace-node/edited is changed", "pace-node/opened is changed",
		"pace-node/removed is gone"}
	var got []string
	for _, line := range changes(before, look()) {
		got = append(got, strings.TrimPrefix(line, dir+"/"))
	}
	if !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	if got := changes(before, before); got != nil {
		t.Errorf("unexpected changes: %q", got)
	}
}
