// Package display prepares text for people. It escapes what other machines have sent, and formats counts and times.
package display

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Sentence makes text safe for a terminal or a log line. It escapes control characters, invalid UTF-8 and the
// invisible characters that Replace does not keep.
// Calling it twice changes nothing. The result is not safe in a shell command.
func Sentence(s string) string { return escape(s, unicode.IsPrint) }

// Word makes text one word that is safe in a terminal and in any shell. Empty text becomes "-".
// It may change the text, so a value in a suggested command needs Argument instead.
func Word(s string) string {
	const most = 200 // bytes; another machine may send a name of any length
	if len(s) > most {
		s = strings.ToValidUTF8(s[:most], "") + "..."
	}
	return escape(cmp.Or(s, "-"), func(r rune) bool {
		return unicode.In(r, unicode.Letter, unicode.Digit, unicode.Mark) || strings.ContainsRune("._:/@%+=,-[]", r)
	})
}

// escape replaces each invalid byte, and each character that is not safe, with \xNN or \uNNNN.
func escape(s string, safe func(rune) bool) string {
	return Replace(s, func(r rune) bool { return safe(r) && !looksBlank(r) }, func(char string) string {
		if len(char) == 1 {
			return fmt.Sprintf(`\x%02x`, char[0])
		}
		r, _ := utf8.DecodeRuneInString(char)
		return fmt.Sprintf(`\u%04x`, r)
	})
}

// looksBlank reports whether r is a letter or a symbol that a terminal shows as empty space.
func looksBlank(r rune) bool {
	const emptyBraille = '\u2800'
	return r == emptyBraille || unicode.Is(unicode.Other_Default_Ignorable_Code_Point, r)
}

// Quote returns another machine's text for use in a message: on one line, shortened, escaped and in quotation marks.
// The marks show that the words are not ours. A hacked machine may suggest a harmful command.
func Quote(text string) string {
	const most = 400 // bytes
	text = strings.Join(strings.Fields(text), " ")
	if len(text) > most {
		text = text[:most] + "..."
	}
	return Sentence(InQuotes(text))
}

var pasteable = regexp.MustCompile(`^[\w.:/@,+\[\]][\w.:/@,+\[\]=-]*$`)

// Pasteable reports whether s can stand unquoted in a command: it is one word, runs nothing, and is not a flag.
func Pasteable(s string) bool { return pasteable.MatchString(s) }

// Span formats a duration as one word with at most two units, such as "3h5m".
func Span(d time.Duration) string {
	seconds := max(int64(d/time.Second), 0)
	amounts := []int64{seconds / 86400, seconds / 3600 % 24, seconds / 60 % 60, seconds % 60}
	units := "dhms" // one letter for each of the amounts

	// Drop the leading amounts that are 0.
	for len(amounts) > 1 && amounts[0] == 0 {
		amounts = amounts[1:]
		units = units[1:]
	}

	if len(amounts) == 1 || amounts[1] == 0 {
		return fmt.Sprintf("%d%c", amounts[0], units[0])
	}
	return fmt.Sprintf("%d%c%d%c", amounts[0], units[0], amounts[1], units[1])
}

// Duration rounds d down to one unit: "3 days". Below two days, it uses hours: "47 hours".
func Duration(d time.Duration) string {
	d = max(d, 0)
	switch {
	case d < time.Minute:
		return Plural(int(d.Seconds()), "second", "seconds")
	case d < time.Hour:
		return Plural(int(d.Minutes()), "minute", "minutes")
	case d < 48*time.Hour:
		return Plural(int(d.Hours()), "hour", "hours")
	default:
		return Plural(int(d.Hours()/24), "day", "days")
	}
}

// WithLastLine adds what a script printed last to the text about that script, if both are known.
func WithLastLine(text, line string) string {
	if text == "" || line == "" {
		return text
	}
	return text + ". Last line: “" + line + "”"
}

// Date formats a time to the minute, such as "2026-12-24 14:02 UTC". It uses UTC, because the text may be read in
// another time zone.
func Date(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") }

// Plural returns a count with the matching words, such as "1 seed" or "2 seeds".
func Plural(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

// List returns a text such as "alder, birch and 7 more". names has the first of total things, and at least one.
func List(names []string, total int) string {
	if more := total - len(names); more > 0 {
		names = append(slices.Clip(names), fmt.Sprint(more, " more"))
	}
	last := len(names) - 1
	if last < 1 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:last], ", ") + " and " + names[last]
}

// ShortID returns the start of a fleet's id, which is enough for a person to tell two fleets apart.
func ShortID(id string) string { return Word(fmt.Sprintf("%.8s", id)) }

// CompareNames orders names for people: web2.example.org comes before web10.example.org.
func CompareNames(a, b string) int {
	for restA, restB := a, b; restA != "" || restB != ""; {
		var textA, textB, numberA, numberB string
		textA, numberA, restA = cutNumber(restA)
		textB, numberB, restB = cutNumber(restB)

		byNumber := cmp.Or(cmp.Compare(len(numberA), len(numberB)), strings.Compare(numberA, numberB))
		if order := cmp.Or(strings.Compare(textA, textB), byNumber); order != 0 {
			return order
		}
	}
	return 0
}

// cutNumber splits s around its first run of digits. If s has no digit, all of it is before.
func cutNumber(s string) (before, number, after string) {
	isDigit := func(r rune) bool { return r >= '0' && r <= '9' }
	start := strings.IndexFunc(s, isDigit)
	if start < 0 {
		return s, "", ""
	}
	after = strings.TrimLeftFunc(s[start:], isDigit)
	return s[:start], s[start : len(s)-len(after)], after
}
