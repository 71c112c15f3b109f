package selector

import "strings"

// Names finds the word of a selector that names a machine. Thousands of machines may be named, so it compares a
// machine only with the words that could fit.
type Names struct {
	words     []string
	positions map[string][]int // in words, by folded word
}

// NamesIn indexes the names and ids among words.
func NamesIn(words []string) Names {
	names := Names{words: words, positions: map[string][]int{}}
	for i, word := range words {
		if !IsFilter(word) {
			names.positions[fold(word)] = append(names.positions[fold(word)], i)
		}
	}
	return names
}

// fold returns the same text for all that strings.EqualFold takes as equal.
func fold(text string) string { return strings.ToLower(strings.ToUpper(text)) }

// Of returns the first word that refers to a machine; see RefersTo.
func (n Names) Of(id, name string) (word string, found bool) {
	first := len(n.words)
	try := func(key string) {
		for _, at := range n.positions[key] {
			if at < first && RefersTo(n.words[at], id, name) {
				first = at
			}
		}
	}

	try(fold(name))
	for prefix := fold(id); prefix != ""; prefix = prefix[:len(prefix)-1] {
		try(prefix)
	}
	if first == len(n.words) {
		return "", false
	}
	return n.words[first], true
}
