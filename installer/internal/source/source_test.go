package source

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestDateNeedsNoGit(t *testing.T) {
	t.Setenv("PATH", "")
	t.Setenv("SOURCE_DATE_EPOCH", "")
	root := t.TempDir()
	file := filepath.Join(root, "go.mod")
	want := time.Date(2026, time.March, 4, 5, 6, 7, 0, time.UTC)
	if err := errors.Join(os.WriteFile(file, nil, 0o600), os.Chtimes(file, want, want)); err != nil {
		t.Fatal(err)
	}

	if got, err := Date(root); err != nil || !got.Equal(want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}
