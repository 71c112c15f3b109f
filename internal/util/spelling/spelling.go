// Package spelling finds the words that a mistyped word may mean.
package spelling

import (
	"slices"
	"strings"
)

const (
	maxEdits = 3
	// maxCompared is how many bytes of the mistyped word count, because the cost of each comparison grows with them.
	maxCompared = 80
)

// Nearest returns the known words that need the fewest edits, in their order. It ignores case.
// It returns none if word is no typo of any.
func Nearest(word string, known []string) (nearest []string) {
	word = strings.ToLower(word[:min(len(word), maxCompared)])
	fewest := maxEdits
	for _, candidate := range known {
		switch needed := edits(word, strings.ToLower(candidate)); {
		case needed < fewest:
			nearest, fewest = []string{candidate}, needed
		case needed == fewest:
			nearest = append(nearest, candidate)
		}
	}
	return nearest
}

// edits counts the bytes to add and to delete, so that a becomes b.
func edits(a, b string) int {
	common := make([]int, len(b)+1) // the longest common subsequence of a so far, and of each start of b
	for i := range len(a) {
		before := slices.Clone(common)
		for j := range len(b) {
			common[j+1] = max(common[j], before[j+1])
			if a[i] == b[j] {
				common[j+1] = before[j] + 1
			}
		}
	}
	return len(a) + len(b) - 2*common[len(b)]
}
