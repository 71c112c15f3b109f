package display

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Replace calls replacement for each invalid byte, and for each character that is not safe.
//
// It keeps the invisible characters that a word or an emoji needs, as in Persian or Hindi, if that text is safe itself.
// In any other place they would only make one name look like another.
func Replace(s string, safe func(rune) bool, replacement func(char string) string) string {
	var out strings.Builder
	var previous rune
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		isKept := safe(r) && (r != utf8.RuneError || size > 1)
		switch {
		case r == nonJoiner || r == joiner:
			next, _ := utf8.DecodeRuneInString(s[size:])
			isKept = isKept || (takesJoiners(previous) && safe(previous)) || (takesJoiners(next) && safe(next))
		case r == blackFlag && isKept:
			size = max(size, regionalFlagSize(s))
		}

		if isKept {
			out.WriteString(s[:size])
		} else {
			out.WriteString(replacement(s[:size]))
		}
		previous = r
		s = s[size:]
	}
	return out.String()
}

const (
	nonJoiner = '\u200c'
	joiner    = '\u200d'
	blackFlag = '\U0001f3f4'
)

// takesJoiners reports whether a joiner next to r changes how r looks.
func takesJoiners(r rune) bool {
	arabicToSinhala := r >= 0x0600 && r <= 0x0dff
	isSkinTone := r >= 0x1f3fb && r <= 0x1f3ff
	isSymbol := unicode.Is(unicode.So, r) && r != utf8.RuneError
	return arabicToSinhala || isSkinTone || isSymbol || unicode.In(r, unicode.Myanmar, unicode.Khmer, unicode.Mongolian)
}

// regionalFlagSize returns the size of the flag of England, Scotland or Wales at the start of s, or 0.
// Such a flag spells its region in invisible tags, which could hide any other text too.
func regionalFlagSize(s string) int {
	const firstTag = 0xe0000
	for _, region := range []string{"gbeng", "gbsct", "gbwls"} {
		flag := string(blackFlag) + strings.Map(func(r rune) rune { return firstTag + r }, region+"\x7f")
		if strings.HasPrefix(s, flag) {
			return len(flag)
		}
	}
	return 0
}

// GoEscape returns a character as it would stand in a Go string, such as \n.
func GoEscape(char string) string {
	quoted := strconv.Quote(char)
	return quoted[1 : len(quoted)-1]
}

// InQuotes is like strconv.Quote, but keeps what Replace keeps.
func InQuotes(s string) string {
	return `"` + Replace(s, func(r rune) bool { return strconv.IsPrint(r) && r != '"' && r != '\\' }, GoEscape) + `"`
}
