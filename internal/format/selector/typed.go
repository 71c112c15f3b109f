package selector

import (
	"fmt"
	"strings"

	"golang.org/x/text/unicode/norm"

	"pace-node/internal/util/lazy"
)

var (
	// nextLabel matches the space before a further label, and that label's key.
	nextLabel = lazy.Regexp(`[\s\pZ]+([^\s\pZ=]+[\s\pZ]*=)`)
	validKey  = lazy.Regexp(`^[A-Za-z0-9._-]+$`)
)

// Split returns the words of texts that a person has typed. A text may hold several labels, as "role=web env=prod"
// does. A label's value may have spaces, so it ends only before the next KEY=. "site=New York" is one word.
// Each word is Tidy.
func Split(texts ...string) (words []string) {
	for _, text := range texts {
		text = strings.TrimSpace(text)
		start := 0
		for _, match := range nextLabel().FindAllStringSubmatchIndex(text, -1) {
			if space := match[0]; space > start {
				words = append(words, Tidy(text[start:space]))
			}
			start = match[2]
		}
		words = append(words, Tidy(text[start:]))
	}
	return words
}

// Tidy returns the one spelling of a word that pacectl stores and signs. The key and the value are each TidyText.
func Tidy(word string) string {
	if key, value, isLabel := strings.Cut(word, "="); isLabel {
		return TidyText(key) + "=" + TidyText(value)
	}
	return strings.TrimSpace(word)
}

// TidyText removes the differences that nobody can see: it drops the spaces around a text, and joins accents with
// their letters.
func TidyText(text string) string { return norm.NFC.String(strings.TrimSpace(text)) }

// CheckSyntax refuses the operators of other tools, as in role!=web and role==web. They would select no machine.
func CheckSyntax(words ...string) error {
	for _, word := range words {
		key, value, isLabel := strings.Cut(word, "=")
		if isLabel && (!validKey().MatchString(key) || strings.HasPrefix(value, "=")) {
			return fmt.Errorf("%.80q is no label: write KEY=VALUE, and name the values that you want", word)
		}
	}
	return nil
}
