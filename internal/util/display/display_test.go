package display

import (
	"cmp"
	"strings"
	"testing"
	"unicode"
)

func TestNumbersInNamesSortByValue(t *testing.T) {
	sorted := []string{"", "r2-n9", "r2-n10", "r10-n1", "web", "web2", "web2.example.org", "web10.example.org", "web-1"}
	for i, a := range sorted {
		for j, b := range sorted {
			if got := CompareNames(a, b); got != cmp.Compare(i, j) {
				t.Errorf("comparing %q with %q gives %d", a, b, got)
			}
		}
	}
}

func TestOnlyWordsAndEmojiKeepInvisibleCharacters(t *testing.T) {
	for _, typed := range []string{
		"می\u200cخواهم", "server\u200cها", "നന്\u200d ", "क्\u200dष",
		"👩🏽\u200d💻", "❤\ufe0f\u200d🔥", "🙂\u200d↔\ufe0f",
		"1\ufe0f\u20e3", "🏴\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f",
	} {
		if got := Sentence(typed); got != typed {
			t.Errorf("%+q became %+q", typed, got)
		}
		if got := InQuotes(typed); got != `"`+typed+`"` {
			t.Errorf("%+q in quotes became %+q", typed, got)
		}
	}

	for _, hostile := range []string{
		"al\u200dder", "alder\u200c", "\u200dдуб", "服务\u200d器", "می\u202eخواهم", "👩\u2066💻",
		"می\x1b[2J", "a\u061c\u200db",
		"a\u2800\u200db", "🏴\U000e0072\U000e006d\U000e007f", "می\u200bخواهم", "a\xff\u200db",
	} {
		got := Sentence(hostile)
		if strings.ContainsFunc(got, func(r rune) bool { return !unicode.IsPrint(r) }) || Sentence(got) != got {
			t.Errorf("%+q became %+q", hostile, got)
		}
	}
}
