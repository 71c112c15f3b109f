package terms

import (
	"strings"
	"unicode/utf8"
)

// ValidText reports whether s is UTF-8 without control characters or bidirectional overrides.
func ValidText(s string) bool {
	// Skip printable ASCII quickly. Most text is only that, and learners validate the texts of every member.
	for s != "" && s[0] >= ' ' && s[0] <= '~' {
		s = s[1:]
	}
	return utf8.ValidString(s) && !strings.ContainsFunc(s, IsControl)
}

// IsControl reports whether r could move or hide text on a terminal.
func IsControl(r rune) bool {
	control := r < 0x20 || (r >= 0x7f && r <= 0x9f)
	lineBreak := r == 0x2028 || r == 0x2029
	directionOverride := (r >= 0x202a && r <= 0x202e) || (r >= 0x2066 && r <= 0x2069)
	directionMark := r == 0x200e || r == 0x200f || r == 0x061c
	byteOrderMark := r == 0xfeff
	return control || lineBreak || directionOverride || directionMark || byteOrderMark
}

// Fit replaces control characters and invalid UTF-8 with spaces, and shortens s to at most limit bytes.
// A shortened text ends with "…".
func Fit(s string, limit int) string {
	if !ValidText(s) {
		s = strings.Map(func(r rune) rune {
			if r == utf8.RuneError || !ValidText(string(r)) {
				return ' '
			}
			return r
		}, s)
	}
	if len(s) <= limit {
		return s
	}
	start := s[:limit-len("…")]
	return strings.ToValidUTF8(start, "") + "…" // The cut may have split a character. Drop its remains.
}
