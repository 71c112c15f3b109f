package pack

// Patterns mean what they mean in a shell and in git. path.Match does not: it reads [!s] as "! or s", which is nearly
// the opposite, and it has no classes such as [:digit:].

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"

	"pace-node/internal/util/lazy"
)

// glob is a compiled pattern. It has one expression for each part of a path, so no wildcard matches a slash.
type glob []globPart

type globPart struct {
	*regexp.Regexp
	literal string // the longest text that each match contains; it rules out most names much faster
}

// globToken matches a set in brackets, an escaped character, or any one character. A set may start with a "]".
var globToken = lazy.Regexp(`(?s)\[[!^]?\]?(\[:\w+:\]|\\.|[^\]])*\]|\\.|.`)

// compileGlob compiles a pattern with forward slashes. It fails on a set that is not closed, or is invalid.
func compileGlob(pattern string) (compiled glob, err error) {
	for part := range strings.SplitSeq(pattern, "/") {
		expression, err := regexp.Compile(`(?s)^` + globToken().ReplaceAllStringFunc(part, tokenAsRegexp) + `$`)
		if invalid, ok := errors.AsType[*syntax.Error](err); ok { // Its whole text would quote our expression.
			err = errors.New(invalid.Code.String())
		}
		if err != nil {
			return nil, fmt.Errorf("%q is not a valid pattern: %w", pattern, err)
		}
		compiled = append(compiled, globPart{expression, longestLiteral(part)})
	}
	return compiled, nil
}

// longestLiteral returns the longest run of plain ASCII characters in a part of a pattern.
func longestLiteral(part string) (longest string) {
	run := ""
	for _, token := range globToken().FindAllString(part, -1) {
		if len(token) > 1 || strings.ContainsAny(token, `*?[\`) {
			run = ""
		} else if run += token; len(run) > len(longest) {
			longest = run
		}
	}
	return longest
}

// escapedLetter matches a letter or digit after a backslash, or two backslashes. In a shell, [\d] is only the letter d.
var escapedLetter = lazy.Regexp(`\\([\pL\pN])|(\\\\)`)

func tokenAsRegexp(token string) string {
	switch {
	case token == "*":
		return ".*"
	case token == "?":
		return "."
	case strings.HasPrefix(token, "["):
		set := escapedLetter().ReplaceAllString(token, "$1$2")
		if members, isNegated := strings.CutPrefix(set, "[!"); isNegated {
			return "[^" + members
		}
		return set
	}
	return regexp.QuoteMeta(strings.TrimPrefix(token, `\`))
}

// matches reports whether the glob matches a whole path, which is given as its parts.
func (g glob) matches(parts []string) bool { return len(g) == len(parts) && g.startsLike(parts) }

// startsLike compares only as many parts as both the glob and the path have.
func (g glob) startsLike(parts []string) bool {
	for i := range min(len(g), len(parts)) {
		if !strings.Contains(parts[i], g[i].literal) || !g[i].MatchString(parts[i]) {
			return false
		}
	}
	return true
}
