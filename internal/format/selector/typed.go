package selector

import (
	"fmt"
	"strings"

	"pace-node/internal/util/lazy"
)

var (
	// nextLabel matches the space before a further label, and that label's key.
	nextLabel = lazy.Regexp(`\s+([^\s=]+=)`)
	validKey  = lazy.Regexp(`^[A-Za-z0-9._-]+$`)
)

// Split returns the words of texts that a person has typed. A text may hold several labels, as "role=web env=prod"
// does. A label's value may have spaces, so it ends only before the next KEY=. "site=New York" is one word.
func Split(texts ...string) (words []string) {
	for _, text := range texts {
		start := 0
		for _, match := range nextLabel().FindAllStringSubmatchIndex(text, -1) {
			if space := match[0]; space > start {
				words = append(words, text[start:space])
			}
			start = match[2]
		}
		words = append(words, text[start:])
	}
	return words
}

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
