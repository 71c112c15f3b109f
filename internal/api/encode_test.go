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
	f.Add("a\u034f\u2800\u3164b") // Go calls these three printable, but a terminal shows nothing.
	harmless := func(s string) bool {
		return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
	}
	visible := func(s string) bool {
		return harmless(s) && !strings.ContainsFunc(s, func(r rune) bool {
			return r == '\u2800' || unicode.Is(unicode.Other_Default_Ignorable_Code_Point, r)
		})
	}
	f.Fuzz(func(t *testing.T, s string) {
		if got := display.Sentence(s); !visible(got) || display.Sentence(got) != got || visible(s) && got != s {
			t.Errorf("Sentence(%q) = %q", s, got)
		}
		if got := display.Word(s); !visible(got) || strings.ContainsAny(got, " $`;&|<>()'\"") {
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
