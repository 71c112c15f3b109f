package display

import (
	"regexp"
	"strings"

	"pace-node/internal/util/lazy"
)

var (
	needsNoQuotes = lazy.Regexp(`^[\pL\pN_./\\-][\pL\pN_./\\:@+=~-]*$`)
	singleQuote   = regexp.MustCompile(`['‘’‚‛]`) // PowerShell treats these alike
)

// quoteForShell quotes s for PowerShell, and for cmd.exe if one form suits both.
func quoteForShell(s string) string {
	if strings.ContainsAny(s, "$`\"“”„") { // PowerShell interprets these even in double quotes.
		return "'" + singleQuote.ReplaceAllString(s, "$0$0") + "'"
	}
	// Double any final backslashes, or they would escape the closing quote.
	return `"` + s + s[len(strings.TrimRight(s, `\`)):] + `"`
}
