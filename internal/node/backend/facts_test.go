package backend

import (
	"testing"

	"pace-node/internal/system/durable"
)

func TestDiskFreeFact(t *testing.T) {
	for want, space := range map[string]durable.DiskSpace{
		"29% (29 GiB)":          {Free: 29 << 30, Size: 100 << 30},
		"0% (0 GiB)":            {Free: 0, Size: 1 << 30},
		"100% (8589934592 GiB)": {Free: 8 << 60, Size: 8 << 60}, // Some network file systems claim 8 EiB.
	} {
		if got := diskFree(space); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
