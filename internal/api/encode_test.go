package api

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"pace-node/internal/util/display"
)

func FuzzEscaping(f *testing.F) {
	for _, s := range []string{"{a} > b! … C:\\x", "\x1b[2J\r\n", "\u009b\u202e\U000e0001", "\xff", "$(id); `id` 'é'"} {
		f.Add(s)
	}
	harmless := func(s string) bool {
		return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
	}
	f.Fuzz(func(t *testing.T, s string) {
		if got := display.Sentence(s); !harmless(got) || display.Sentence(got) != got || harmless(s) && got != s {
			t.Errorf("Sentence(%q) = %q", s, got)
		}
		if got := display.Word(s); !harmless(got) || strings.ContainsAny(got, " $`;&|<>()'\"") {
			t.Errorf("Word(%q) = %q", s, got)
		}
		var decoded Done
		line, err := Encode(&Done{Text: s})
		if err != nil || !harmless(strings.TrimSuffix(string(line), "\n")) || json.Unmarshal(line, &decoded) != nil ||
			utf8.ValidString(s) && decoded.Text != s {
			t.Errorf("Encode of %q = %q, %v", s, line, err)
		}
	})
}
