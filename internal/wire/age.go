package wire

import (
	"cmp"
	"math"
)

// EarliestCreated is 2026-01-01 in Unix seconds. An earlier creation time comes from a machine without a clock.
const EarliestCreated uint64 = 1767225600

// CompareAge orders fleets by creation time, then by id. A time before EarliestCreated counts as the newest.
func CompareAge(createdA uint64, idA string, createdB uint64, idB string) int {
	plausible := func(created uint64) uint64 {
		if created < EarliestCreated {
			return math.MaxUint64
		}
		return created
	}
	return cmp.Or(cmp.Compare(plausible(createdA), plausible(createdB)), cmp.Compare(idA, idB))
}
