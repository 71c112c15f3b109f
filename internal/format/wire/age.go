package wire

import (
	"cmp"
	"math"
)

// EarliestCreated is 2026-01-01 in Unix seconds. An earlier creation time comes from a machine without a clock.
const EarliestCreated uint64 = 1767225600

// CompareAge returns a negative number if fleet A is older than fleet B. On a tie, the lower id counts as older.
//
// When two new fleets meet, the newer one joins the older one. A time before EarliestCreated counts as the newest, so
// that a machine without a clock does not win.
func CompareAge(createdA uint64, idA string, createdB uint64, idB string) int {
	sortKey := func(created uint64) uint64 {
		if created < EarliestCreated {
			return math.MaxUint64
		}
		return created
	}
	return cmp.Or(cmp.Compare(sortKey(createdA), sortKey(createdB)), cmp.Compare(idA, idB))
}
