package display

import "strings"

// Argument returns s as one word of a command that the user will paste into a shell. Each value in a suggested
// command must pass through it. For example, the label site=New York becomes "site=New York".
//
// It prefers double quotes, which all shells know: a leader on Linux may advise a user on Windows.
// If a terminal cannot show s exactly, it returns the placeholder VALUE. Escaped text would be another value.
func Argument(s string) string {
	switch {
	case Sentence(s) != s:
		return "VALUE"
	case needsNoQuotes().MatchString(s):
		return s
	}
	return quoteForShell(s)
}

// Arguments returns each word as an Argument, after a prefix that may be empty, as in: --to=role=web --to=env=prod
func Arguments(prefix string, words []string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = prefix + Argument(word)
	}
	return strings.Join(quoted, " ")
}

// SingleQuote returns s in single quotes, as one word for a POSIX shell. systemd's EnvironmentFile= reads the same
// value. For a command that a person will paste into any shell, use Argument.
func SingleQuote(s string) string { return "'" + EscapeApostrophes(s) + "'" }

// EscapeApostrophes is SingleQuote without the quotes around s.
// An apostrophe goes into double quotes, because after a backslash, systemd takes all further quotes as text.
func EscapeApostrophes(s string) string { return strings.ReplaceAll(s, "'", `'"'"'`) }
