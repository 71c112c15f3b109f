package slicesx

// These functions give the same results as their namesakes in package slices. Those are compiled again for each type
// of element, which adds about 15 kB to the program each time. Package sort has one copy for all types.

import (
	"iter"
	"slices"
	"sort"
)

// SortFunc sorts s in place.
func SortFunc[E any](s []E, compare func(a, b E) int) {
	sort.Slice(s, func(i, j int) bool { return compare(s[i], s[j]) < 0 })
}

// SortStableFunc sorts s in place, and keeps the order of equal elements.
func SortStableFunc[E any](s []E, compare func(a, b E) int) {
	sort.SliceStable(s, func(i, j int) bool { return compare(s[i], s[j]) < 0 })
}

// SortedFunc collects the elements into a new slice, and sorts that.
func SortedFunc[E any](elements iter.Seq[E], compare func(a, b E) int) []E {
	s := slices.Collect(elements)
	SortFunc(s, compare)
	return s
}

// SortedStableFunc is SortedFunc, but keeps the order of equal elements.
func SortedStableFunc[E any](elements iter.Seq[E], compare func(a, b E) int) []E {
	s := slices.Collect(elements)
	SortStableFunc(s, compare)
	return s
}
