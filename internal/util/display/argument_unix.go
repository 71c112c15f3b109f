//go:build unix

package display

import (
	"regexp"
	"strings"

	"pace-node/internal/util/lazy"
)

var (
	needsNoQuotes = lazy.Regexp(`^[\pL\pN_./-][\pL\pN_./:@%+=,-]*$`)
	// singleQuote matches what ends single quotes. In PowerShell, the typographic forms do so too.
	singleQuote = regexp.MustCompile(`['‘’‚‛]`)
)

// quoteForShell quotes s for sh, bash, zsh and fish.
func quoteForShell(s string) string {
	if strings.ContainsAny(s, "$`\"“”„\\!") { // Some shell interprets each of these even in double quotes.
		s = singleQuote.ReplaceAllString(s, `'"$0"'`)
		return "'" + strings.ReplaceAll(s, `\`, `'"\\"'`) + "'" // fish interprets a backslash in single quotes.
	}
	return `"` + s + `"`
}
