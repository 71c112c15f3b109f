package fleet

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// A voter that has just read a snapshot has new indexes. It must still agree with one that has kept its own.
func TestIndexesAndTrialsChangeNoResult(t *testing.T) {
	const size = 150 // The index of label changes then has several chunks.
	random := rand.New(rand.NewPCG(1, 2))
	someIDs := func() (ids []string) {
		for range 1 + random.IntN(60) {
			ids = append(ids, id(1+random.IntN(size-1)))
		}
		return ids
	}
	commands := []func() Command{
		func() Command { return cmd(SetHold{ID: someIDs()[0], Hold: Hold{On: true}}) },
		func() Command { return cmd(AuditMany{What: "run", Group: "one", Machines: someIDs()[:1]}) },
		func() Command { return signedLabel(fmt.Sprint("k", random.IntN(3), "=", random.IntN(2)), someIDs()...) },
	}

	s := largeFleet(t, size)
	for step := range 90 {
		next := commands[step/10%len(commands)]
		before, snapshot := *s, s.Snapshot()
		if step%3 == 0 {
			s.View().Try(next())
		}
		command := next()
		restored := restore(t, snapshot)
		must(t, s, command)
		must(t, restored, command)
		before.View().Try(next()) // A trial may also start from a view that is no longer the newest.

		if !bytes.Equal(s.Snapshot(), restored.Snapshot()) || !bytes.Equal(before.Snapshot(), snapshot) {
			t.Fatalf("the states differ after step %d, a command of the kind %s", step, command.Kind())
		}
		for n := range size {
			want := without(s.view.data.LabelChanges, func(c *LabelChange) bool {
				return !slices.Contains(c.Machines, id(n))
			})
			if !slices.Equal(s.View().LabelChanges(id(n)), want) {
				t.Fatalf("the index is wrong about machine %d after step %d", n, step)
			}
		}
	}
}

// A voter that has just read a snapshot weighs the whole log. One that only counts what it adds must trim the same.
func TestFullAuditLogIsTrimmedAsAfterASnapshot(t *testing.T) {
	const size = 150
	s := largeFleet(t, size)
	run := func(group, length int) Command {
		text := strings.Repeat("x", length)
		return cmd(AuditMany{What: "run", Group: fmt.Sprint(group), Detail: text, Machines: []string{id(0)}})
	}
	for group := 0; group == 0 || s.view.auditRoom > 1500; group++ {
		must(t, s, run(group, min(MaxAuditText, max(s.view.auditRoom-1000, 500))))
	}

	restored := restore(t, s.Snapshot())
	for n := 1; n < size; n++ {
		hold := cmd(SetHold{ID: id(n), Hold: Hold{On: true}})
		must(t, s, hold)
		restored.view.auditRoom = 0
		must(t, restored, hold)
	}
	if oldest := entriesOf(s, "run")[0]; oldest.Full != "" || oldest.Machines != nil {
		t.Error("the holds have not trimmed the oldest run")
	}
	if !bytes.Equal(s.Snapshot(), restored.Snapshot()) {
		t.Error("the states differ")
	}
}
