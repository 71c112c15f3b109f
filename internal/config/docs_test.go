package config

import (
	"os"
	"path/filepath"
	"testing"
)

// written holds the pages that are made from the table, below docs/.
var written = map[string]func() string{"flags.md": FlagsMarkdown}

func TestDocsDrift(t *testing.T) {
	for name, text := range written {
		path := filepath.Join("..", "..", "docs", name)
		if os.Getenv("PACE_WRITE_DOCS") != "" {
			if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte(text()), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		got, err := os.ReadFile(path)
		if err != nil || string(got) != text() {
			t.Errorf("docs/%s differs from the table of options (%v): run make docs", name, err)
		}
	}
}
