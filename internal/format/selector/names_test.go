package selector_test

import (
	"strings"
	"testing"

	"pace-node/internal/format/selector"
)

func TestNamesFindTheFirstWordThatRefersToAMachine(t *testing.T) {
	const id = "3f9a1c0123456789abcdef0123456789"
	for _, c := range []struct{ words, id, name, want string }{
		{"cedar BIRCH birch", id, "Birch", "BIRCH"},
		{"3f9a1 3F9A1C 3f9a1c0 birch", id, "birch", "3f9a1c0"},
		{"birch " + id, id, "birch", "birch"},
		{"n1 N2 n2", "n2", "birch", "n2"},
		{"ΟΔΟΣ", id, "οδος", "ΟΔΟΣ"},
		{"voter role=db", id, "voter", ""},
		{id, "other", id, ""},
	} {
		got, found := selector.NamesIn(strings.Fields(c.words)).Of(c.id, c.name)
		if got != c.want || found != (c.want != "") {
			t.Errorf("%q names %s by %q, want %q", c.words, c.name, got, c.want)
		}
	}
}
