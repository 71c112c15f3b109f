package host

import (
	"strings"
	"testing"
)

func TestPlainName(t *testing.T) {
	for host, want := range map[string]string{
		"node1": "node1", "node1.example.org": "node1.example.org", "a\x1b[2Jb": "a[2Jb", " x ": "x", "\xffy": "y",
		strings.Repeat("a", 60) + ".example.org": strings.Repeat("a", 60),
		strings.Repeat("é", 40):                  strings.Repeat("é", 32),
	} {
		if got := plainName(host); got != want {
			t.Errorf("%q: %q, want %q", host, got, want)
		}
	}
}
