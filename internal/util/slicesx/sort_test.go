package slicesx

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// The fleet's state has sorted lists, so even the order of equal elements must not change.
func TestSortingAgreesWithPackageSlices(t *testing.T) {
	byTens := func(a, b int) int { return a/10 - b/10 }
	rapid.Check(t, func(t *rapid.T) {
		numbers := slices.Values(rapid.SliceOfN(rapid.IntRange(0, 99), 20, 200).Draw(t, "numbers"))
		if got, want := SortedFunc(numbers, byTens), slices.SortedFunc(numbers, byTens); !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		got, want := SortedStableFunc(numbers, byTens), slices.SortedStableFunc(numbers, byTens)
		if !slices.Equal(got, want) {
			t.Errorf("stable: got %v, want %v", got, want)
		}
	})
}
