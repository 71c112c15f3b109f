//go:build unix

package host

import (
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
)

func TestNoLogFileStaysReadableForEveryAccount(t *testing.T) {
	for before, want := range map[fs.FileMode]fs.FileMode{0o644: 0o600, 0o640: 0o640} {
		file, err := os.Create(filepath.Join(t.TempDir(), "log"))
		if err == nil {
			defer file.Close()
			err = file.Chmod(before)
		}
		if err != nil {
			t.Fatal(err)
		}

		NewStderr(file, slog.LevelInfo, "json")
		if info, err := file.Stat(); err != nil || info.Mode() != want {
			t.Errorf("a log with %v: %v, %v; want %v", before, info.Mode(), err, want)
		}
	}
}
