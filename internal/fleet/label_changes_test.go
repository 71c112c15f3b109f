package fleet

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func label(assign map[string]string, ids ...string) Command {
	return cmd(Label{Machines: ids, Assign: assign})
}

// signedLabel returns the command for words such as "role=db backup=daily", which stand for the signed text.
// The first word selects if it has a question mark, as in "role? backup=daily".
func signedLabel(words string, ids ...string) Command {
	edit := LabelEdit{Machines: ids, Assign: map[string]string{}}
	change := &LabelChange{Signed: words}
	for word := range strings.FieldsSeq(words) {
		if key, value, assigns := strings.Cut(word, "="); assigns {
			edit.Assign[key] = value
		} else if key, selects := strings.CutSuffix(word, "?"); selects {
			change.Reads = []string{key}
		} else {
			edit.Remove = append(edit.Remove, strings.TrimSuffix(word, "-"))
		}
	}
	change.Writes = edit.Keys()
	return cmd(Label{LabelEdit: edit, LabelChange: change})
}

func keptFor(s *State, n int) (texts []string) {
	for _, change := range s.View().LabelChanges(id(n)) {
		texts = append(texts, change.Signed)
	}
	return texts
}

func TestOnlyNeededLabelChangesAreKept(t *testing.T) {
	s := newFleet(t, RoleLearner, RoleLearner)
	must(t, s, signedLabel("role=old", id(1), id(2)), signedLabel("role=db", id(1)),
		signedLabel("role? backup=daily", id(1)), signedLabel("role=web", id(1)))
	equal(t, keptFor(s, 1), []string{"role=db", "role? backup=daily", "role=web"})
	equal(t, keptFor(s, 2), []string{"role=old"})

	must(t, s, signedLabel("backup-", id(1)), remove(2))
	equal(t, keptFor(s, 1), []string{"role=web", "backup-"})
	equal(t, len(s.View().data.LabelChanges), 2)

	// Years of changes neither fill the state nor push out the role.
	for n := range 500 {
		must(t, s, signedLabel(fmt.Sprint("stage? stage=", n), id(1)), signedLabel(fmt.Sprint("ticket", n, "-"), id(1)))
	}
	equal(t, len(keptFor(s, 1)), 2+maxEarlierChanges)
	equal(t, keptFor(s, 1)[0], "role=web")
}

func TestOldestLabelChangesMakeRoom(t *testing.T) {
	s := newFleet(t, RoleLearner)
	large := &LabelChange{Signed: "old", Machines: []string{id(0)}, Writes: []string{"a"}, Size: MaxLabelChangeBytes}
	s.view.data.LabelChanges = []*LabelChange{large}
	s.view.indexLabelChanges()

	must(t, s, signedLabel("role=db", id(1)))
	equal(t, slices.Concat(keptFor(s, 0), keptFor(s, 1)), []string{"role=db"})
}

// The signer ignores a serial from the future, but must still exceed the change that it made a moment ago.
func TestLabelFromTheFutureHidesNoOtherSerial(t *testing.T) {
	const now = 1_800_000_000
	s := newFleet(t, RoleLearner)
	s.view.data.LabelChanges = []*LabelChange{
		{Machines: []string{id(1)}, Serial: now + 86400}, {Machines: []string{id(1)}, Serial: now + 1},
	}
	s.view.indexLabelChanges()
	equal(t, s.View().LabelSerial([]string{id(1)}, now), int64(now+1))
}
