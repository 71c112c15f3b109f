package list

// A list may have thousands of machines, and an entry for each. So these indexes compare only those machines and
// selectors that have a word in common. Package selector still decides.

import (
	"slices"
	"strings"

	"pace-node/internal/format/selector"
)

// positions has the places in a slice at which each word of a selector matters.
type positions map[string][]int

// of returns the places of any of the words, sorted and each once.
func (p positions) of(words []string) (found []int) {
	for _, word := range words {
		found = append(found, p[word]...)
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// neededWords returns words of which a machine needs at least one to be selected. These are the selector's ids, and
// the values of one label. Of several labels, it takes the one with the fewest places.
func (p positions) neededWords(words []string) (needed []string) {
	places := map[string]int{} // by the key of a label
	hasFilter := false
	for _, word := range words {
		switch selector.KindOf(word) {
		case selector.Name:
			needed = append(needed, word)
		case selector.Label:
			places[keyOf(word)] += len(p[word])
		default:
			hasFilter = true
		}
	}
	if len(places) == 0 && hasFilter {
		return []string{selector.AllWord}
	}

	rarest, hasRarest := "", false
	for key := range places {
		if !hasRarest || places[key] < places[rarest] {
			rarest, hasRarest = key, true
		}
	}
	for _, word := range words {
		if selector.KindOf(word) == selector.Label && keyOf(word) == rarest {
			needed = append(needed, word)
		}
	}
	return needed
}

func keyOf(label string) string {
	key, _, _ := strings.Cut(label, "=")
	return key
}

// words returns what a selector can say to get the machine.
func (m Machine) words() []string {
	words := []string{selector.AllWord, m.ID}
	for key, value := range m.Labels {
		words = append(words, key+"="+value)
	}
	return words
}

// EntryIndex finds the entries of machines.
type EntryIndex struct {
	entries []Entry
	byWord  positions
}

// IndexEntries returns the index of the entries of a list.
func IndexEntries(entries []Entry) EntryIndex {
	mentions := positions{}
	for i, entry := range entries {
		for _, word := range entry.Only {
			mentions[word] = append(mentions[word], i)
		}
	}

	index := EntryIndex{entries: entries, byWord: positions{}}
	for i, entry := range entries {
		needed := []string{selector.AllWord}
		if len(entry.Only) > 0 {
			needed = mentions.neededWords(entry.Only)
		}
		for _, word := range needed {
			index.byWord[word] = append(index.byWord[word], i)
		}
	}
	return index
}

// For is List.For.
func (x EntryIndex) For(m Machine) []Entry { return x.Winners(x.Selecting(m)) }

// Selecting returns the positions of the entries that select a machine, in order.
func (x EntryIndex) Selecting(m Machine) []int {
	return slices.DeleteFunc(x.byWord.of(m.words()), func(i int) bool { return !x.entries[i].Selects(m) })
}

// Winners returns the entries at the positions from Selecting. Of two entries for the same path, the later one wins.
func (x EntryIndex) Winners(selecting []int) (entries []Entry) {
	taken := make(map[string]bool, len(selecting))
	entries = slices.Grow(entries, len(selecting))
	for _, i := range slices.Backward(selecting) {
		if destination := x.entries[i].destination(); !taken[destination] {
			taken[destination] = true
			entries = append(entries, x.entries[i])
		}
	}
	slices.Reverse(entries)
	return entries
}

// MachineIndex finds the machines of selectors.
type MachineIndex struct {
	machines []Machine
	byWord   positions
}

// IndexMachines returns the index of some machines.
func IndexMachines(machines []Machine) MachineIndex {
	index := MachineIndex{machines: machines, byWord: positions{}}
	for i, m := range machines {
		for _, word := range m.words() {
			index.byWord[word] = append(index.byWord[word], i)
		}
	}
	return index
}

// Matching returns the positions of the machines that a selector matches, in order.
func (x MachineIndex) Matching(words []string) []int {
	candidates := x.byWord.of(x.byWord.neededWords(words))
	return slices.DeleteFunc(candidates, func(i int) bool { return !x.matches(words, i) })
}

// Has reports whether a selector matches a machine that accept accepts. With nil, any machine will do.
func (x MachineIndex) Has(words []string, accept func(Machine) bool) bool {
	for _, word := range x.byWord.neededWords(words) {
		for _, i := range x.byWord[word] {
			if x.matches(words, i) && (accept == nil || accept(x.machines[i])) {
				return true
			}
		}
	}
	return false
}

// HasLabel reports whether a machine has the label KEY=VALUE.
func (x MachineIndex) HasLabel(label string) bool { return len(x.byWord[label]) > 0 }

func (x MachineIndex) matches(words []string, i int) bool {
	return selector.Matches(words, selector.Machine{ID: x.machines[i].ID, Labels: x.machines[i].Labels})
}
