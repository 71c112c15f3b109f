package signing

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"pace-node/internal/format/signed"
)

// A hacker may have written the old list, so it must choose neither the times nor the size of the new one.
func TestOldListCannotSpoilTheNewListsRemovals(t *testing.T) {
	now := time.Date(2027, 1, 4, 15, 0, 0, 0, time.UTC)
	midnight := now.Add(-15 * time.Hour).Unix()
	noon := now.Add(-3 * time.Hour).Unix()

	old := signed.SignerList{Removed: map[string]int64{"early": 1, "today": noon, "ahead": now.Unix() + 1}}
	want := map[string]int64{"early": midnight, "today": noon, "ahead": midnight}
	if got := removalsToStartOver(old, now); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}

	for i := range 1000 {
		old.Removed[fmt.Sprint(i)] = 1
	}
	if got := removalsToStartOver(old, now); len(got) > signed.MaxSigners {
		t.Errorf("the new list has %d removals", len(got))
	}
}
