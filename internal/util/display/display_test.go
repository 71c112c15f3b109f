package display

import (
	"cmp"
	"testing"
)

func TestNumbersInNamesSortByValue(t *testing.T) {
	sorted := []string{"", "r2-n9", "r2-n10", "r10-n1", "web", "web2", "web2.example.org", "web10.example.org", "web-1"}
	for i, a := range sorted {
		for j, b := range sorted {
			if got := CompareNames(a, b); got != cmp.Compare(i, j) {
				t.Errorf("comparing %q with %q gives %d", a, b, got)
			}
		}
	}
}
