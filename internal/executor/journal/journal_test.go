package journal

import (
	"errors"
	"log/slog"
	"os"
	"testing"

	"pace-node/internal/executor/trust"
	"pace-node/internal/format/messages"
)

// newJournal returns a journal with a number of small entries.
func newJournal(t *testing.T, entries int64) Journal {
	j := Journal{Home: trust.Home{Dir: t.TempDir()}, Log: slog.New(slog.DiscardHandler)}
	for number := int64(1); number <= entries; number++ {
		if err := os.MkdirAll(j.Path(number, ""), 0o700); err != nil {
			t.Fatal(err)
		}
		j.WritePlaceholder(StoredEntry{Attempt: number, Fleet: "ours"})
	}
	return j
}

func (j Journal) mustList(t *testing.T) []int64 {
	numbers, err := j.Numbers()
	if err != nil {
		t.Fatal(err)
	}
	return numbers
}

func (j Journal) addNext(fleet string) (number int64) {
	entry := StoredEntry{Attempt: j.Reserve(0), Fleet: fleet}
	j.MakeRoomFor(entry, 0)
	j.WritePlaceholder(entry)
	return entry.Attempt
}

// Allocations count the work, because each file that is opened causes some.
func TestNewEntryDoesNotReadTheWholeJournal(t *testing.T) {
	j := newJournal(t, messages.MaxEntries)
	readingAll := testing.AllocsPerRun(1, func() {
		for _, number := range j.mustList(t) {
			j.entrySize(number)
			j.Read(number)
		}
	})

	adding := testing.AllocsPerRun(sweepEvery, func() { j.addNext("ours") })
	if adding > readingAll/4 {
		t.Errorf("a new entry takes %.0f allocations, and reading all entries takes %.0f", adding, readingAll)
	}
	if entries := len(j.mustList(t)); entries != messages.MaxEntries {
		t.Errorf("the journal has %d entries", entries)
	}
}

// Runs may overlap, so each entry here gets its output only after the next one has begun.
func TestSizeLimitHoldsBetweenSweeps(t *testing.T) {
	j := newJournal(t, 1)
	for _, output := range []int64{3 << 20, 60 << 10} {
		for range 2 * sweepEvery {
			number := j.addNext("ours")
			var size int64
			for _, number := range j.mustList(t) {
				size += j.entrySize(number)
			}
			if size > maxJournal {
				t.Fatalf("with entry %d, the journal has %d bytes", number, size)
			}

			log := j.Path(number-1, "output")
			if err := errors.Join(os.WriteFile(log, nil, 0o600), os.Truncate(log, output)); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestOtherFleetIsRemovedEvenIfAPowerCutTookTheLastEntry(t *testing.T) {
	j := newJournal(t, sweepEvery+5)
	j.Reserve(0)
	j.addNext("another")
	if _, err := j.Read(1); !errors.Is(err, ErrNoEntry) {
		t.Error("the first fleet's entries are still there")
	}
}
