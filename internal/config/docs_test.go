package config

import (
	"os"
	"strings"
	"testing"
)

func TestDocsFlags(t *testing.T) {
	const path = "../../docs/flags.md"
	var help strings.Builder
	if err := Help(&help); err != nil {
		t.Fatal(err)
	}
	for line := range strings.SplitSeq(help.String(), "\n") {
		if len(line) > 100 {
			t.Errorf("wider than 100 columns: %s", line)
		}
	}
	want := "# Flags and settings\n\nThis is `pace-node --help`. `make docs` writes this page.\n\n" +
		"```text\n" + help.String() + "```\n"
	if os.Getenv("PACE_WRITE_DOCS") != "" {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(path); string(got) != want {
		t.Errorf("docs/flags.md is out of date (%v): run make docs", err)
	}
}
