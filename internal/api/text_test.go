package api

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

func FuzzEscaping(f *testing.F) {
	for _, s := range []string{"{a} > b! … C:\\x", "\x1b[2J\r\n", "\u009b\u202e\U000e0001", "\xff", "$(id); `id` 'é'"} {
		f.Add(s)
	}
	harmless := func(s string) bool {
		return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
	}
	f.Fuzz(func(t *testing.T, s string) {
		if got := Sentence(s); !harmless(got) || Sentence(got) != got || harmless(s) && got != s {
			t.Errorf("Sentence(%q) = %q", s, got)
		}
		if got := Word(s); !harmless(got) || strings.ContainsAny(got, " $`;&|<>()'\"") {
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

func TestCommandIsSafeToPaste(t *testing.T) {
	for _, c := range []struct{ template, arg, want string }{
		{"show {machine} {more}", "web1", "show web1 MORE"},
		{"show {machine}", "$(touch pwned)", "show MACHINE"},
		{"show {machine}", "--help", "show MACHINE"},
		{"show {machine}", "{machine}", "show MACHINE"},
		{"cd {folder}", "/Application Support", `cd "/Application Support"`},
		{"cd {folder}", "/a $b", "cd FOLDER"},
	} {
		if got := Command(c.template, c.arg); got != c.want {
			t.Errorf("%q with %q is %q, want %q", c.template, c.arg, got, c.want)
		}
	}
}
