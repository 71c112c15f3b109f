package fleet

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestBatchesLeaveEarlierListsAlone(t *testing.T) {
	type version struct {
		list sortedList[int]
		want []*int
	}
	var versions []version
	var list sortedList[int]
	items := map[int]*int{}
	random := rand.New(rand.NewPCG(1, 2))

	for round := range 60 {
		if round%3 > 0 {
			list.beginBatch()
		}
		for i := range random.IntN(200) {
			n := random.IntN(8 * maxChunk)
			where := func(item *int) int { return *item - n }
			if i%5 == 0 {
				list.delete(where)
				delete(items, n)
			} else {
				list.put(where, &n)
				items[n] = &n
			}
		}
		list.endBatch()

		want := slices.SortedFunc(maps.Values(items), func(a, b *int) int { return *a - *b })
		versions = append(versions, version{list: list, want: want})
	}

	for round, v := range versions {
		if v.list.size != len(v.want) || !slices.Equal(slices.Collect(v.list.all()), v.want) {
			t.Fatalf("the list of round %d is wrong", round)
		}
	}
}
