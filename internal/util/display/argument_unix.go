//go:build unix

package display

import (
	"regexp"
	"strings"
)

var (
	needsNoQuotes = regexp.MustCompile(`^[\pL\pN_./-][\pL\pN_./:@%+=,-]*$`)
	// inSingleQuotes moves a quote or a backslash into double quotes. In single quotes, fish interprets backslashes.
	inSingleQuotes = strings.NewReplacer(`'`, `'"'"'`, `\`, `'"\\"'`)
)

// quoteForShell quotes s for sh, bash, zsh and fish.
func quoteForShell(s string) string {
	if strings.ContainsAny(s, "$`\"“”„\\!") { // Some shell interprets each of these even in double quotes.
		return "'" + inSingleQuotes.Replace(s) + "'"
	}
	return `"` + s + `"`
}
