package journal

import (
	"fmt"
	"testing"

	"pace-node/internal/format/messages"
)

func (l Log) addSections(count int) {
	for range count {
		section := l.Open(messages.StepThen)
		fmt.Fprint(section, "x")
		section.Close()
	}
}

// readAll returns the text after from, as pacectl output does.
func (r *Reader) readAll(t testing.TB, l Log, from messages.Position) (text string) {
	for {
		piece, err := r.Read(l, from, false)
		if err != nil {
			t.Fatal(err)
		}
		text, from = text+string(piece.Text), piece.Next
		if from.Compare(piece.End) >= 0 {
			return text
		}
	}
}

func TestReaderSeesWhatHasChangedSinceItsLastPiece(t *testing.T) {
	var r Reader
	l, other := Log{dir: t.TempDir()}, Log{dir: t.TempDir()}
	expect := func(l Log, want string) {
		t.Helper()
		if got := r.readAll(t, l, messages.Position{Section: 2}); got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	l.addSections(5)
	expect(l, "xxxx")

	last := l.Open(messages.StepApply)
	defer last.Close()
	expect(l, "xxxx")
	fmt.Fprint(last, "y")
	expect(l, "xxxxy")

	l.remove(l.section(3))
	expect(l, "xxxy")
	other.addSections(2)
	expect(other, "x")
}

func BenchmarkOutputOfManyCommands(b *testing.B) {
	for _, commands := range []int{40, 400} {
		b.Run(fmt.Sprint(commands), func(b *testing.B) {
			l := Log{dir: b.TempDir()}
			l.addSections(commands)
			for b.Loop() {
				new(Reader).readAll(b, l, messages.Position{})
			}
		})
	}
}
