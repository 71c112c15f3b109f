package provision

import (
	"slices"
	"strings"
	"testing"

	"pace-node/internal/format/wire"
)

func TestMachineCannotReportJustAnyChanges(t *testing.T) {
	list := func(count int, action, kind, name string) *wire.AnswerChanges {
		change := wire.AnswerChange{Action: action, Kind: kind, Name: name}
		return &wire.AnswerChanges{List: slices.Repeat([]wire.AnswerChange{change}, count)}
	}
	equal(t, must(checkChanges(&wire.AnswerChanges{})).List != nil, true)
	equal(t, must(checkChanges(list(wire.MaxAnswerChanges, "added", "file", "a\x1b\n"))).List[0].Name, `a\x1b\n`)

	for name, changes := range map[string]*wire.AnswerChanges{
		"missing":        nil,
		"too many":       list(wire.MaxAnswerChanges+1, "added", "file", "a"),
		"unknown action": list(1, "\x1b", "file", "a"),
		"unknown kind":   list(1, "added", "\x1b", "a"),
		"long name":      list(1, "added", "file", strings.Repeat("a", maxChangeName+1)),
		"negative count": {More: -1},
	} {
		if _, err := checkChanges(changes); err == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}
