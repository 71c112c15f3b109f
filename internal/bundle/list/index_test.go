package list_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/bundle/list"
)

func TestIndexesAgreeWithTheSelectors(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	words := strings.Fields("m0 m1 m2 a=0 a=1 a= b=0 b=1 c=1 =1 all online facts.gpu=- facts.gpu=*")

	var machines []list.Machine
	for i := range 30 {
		m := list.Machine{ID: fmt.Sprint("m", i), Labels: map[string]string{}}
		for _, key := range []string{"a", "b", "c", ""}[:i%5] {
			m.Labels[key] = []string{"", "0", "1"}[random.IntN(3)]
		}
		machines = append(machines, m)
	}
	entries := make([]list.Entry, 1000)
	for i := range entries {
		for range 1 + i%4 {
			entries[i].Only = append(entries[i].Only, words[random.IntN(len(words))])
		}
	}

	entryIndex, machineIndex := list.IndexEntries(entries), list.IndexMachines(machines)
	for i, m := range machines {
		selecting := entryIndex.Selecting(m)
		for j, entry := range entries {
			want := entry.Selects(m)
			isIt := func(other list.Machine) bool { return other.ID == m.ID }
			if slices.Contains(selecting, j) != want || slices.Contains(machineIndex.Matching(entry.Only), i) != want ||
				machineIndex.Has(entry.Only, isIt) != want {
				t.Fatalf("%q on %v: an index does not answer %v", entry.Only, m, want)
			}
		}
	}
}
