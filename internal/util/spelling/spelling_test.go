package spelling

import (
	"slices"
	"testing"
)

func TestNearest(t *testing.T) {
	known := []string{"web-1", "web-2", "Birch", "birch-old"}
	for word, want := range map[string][]string{
		"brich": {"Birch"}, "BIRC": {"Birch"}, "web-3": {"web-1", "web-2"}, "web1": {"web-1"}, "database": nil,
	} {
		if got := Nearest(word, known); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", word, got, want)
		}
	}
}
