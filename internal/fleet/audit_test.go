package fleet

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func entriesOf(s *State, what string) []AuditEntry {
	return slices.DeleteFunc(s.View().Audit(), func(e AuditEntry) bool { return e.What != what })
}

func TestCommandForManyMachinesTakesOneEntry(t *testing.T) {
	const machines = 30
	for what, command := range map[string]func(id string, at int64) Command{
		"hold": func(id string, at int64) Command {
			return NewCommand(SetHold{ID: id, Hold: Hold{On: true}}, "alice", at)
		},
		"release": func(id string, at int64) Command {
			return NewCommand(SetHold{ID: id, Hold: Hold{On: false}}, "alice", at)
		},
		"remove": func(id string, at int64) Command { return NewCommand(Remove{Machines: []string{id}}, "alice", at) },
		"apply": func(id string, at int64) Command {
			return NewCommand(AuditMany{What: "apply", Machines: []string{id}}, "alice", at)
		},
	} {
		f := newFleet(t, slices.Repeat([]Role{RoleLearner}, machines+1)...)
		for n := 1; n <= machines; n++ {
			must(t, f, command(id(n), int64(n)))
		}
		must(t, f, command(id(machines+1), 100)) // Control: this one comes much later.

		entries := entriesOf(f, what)
		equal(t, len(entries), 2)
		equal(t, len(entries[0].Machines), machines)
		equal(t, entries[1].Subject, id(machines+1))
	}
}

func TestAuditKeepsTheOrderOfOpposingActions(t *testing.T) {
	f := newFleet(t, RoleLearner, RoleLearner)
	must(t, f, NewCommand(SetHold{ID: id(1), Hold: Hold{On: true}}, "alice", 1))
	must(t, f, NewCommand(SetHold{ID: id(1), Hold: Hold{On: false}}, "alice", 1))
	must(t, f, NewCommand(SetHold{ID: id(2), Hold: Hold{On: true}}, "alice", 1))
	equal(t, len(entriesOf(f, "hold")), 2)
}

func TestLongRunsDoNotFlushTheAuditLog(t *testing.T) {
	const runs = 2 * maxAuditWeight / MaxAuditText
	f := newFleet(t)
	for n := range runs {
		text := strings.Repeat("x", MaxAuditText)
		run := AuditMany{What: "run", Group: fmt.Sprint(n), Detail: text, Machines: []string{id(0)}}
		must(t, f, cmd(run))
	}

	entries := entriesOf(f, "run")
	equal(t, len(entries), runs)
	equal(t, len(entries[runs-1].Full), MaxAuditText)
	equal(t, len(f.Snapshot()) < maxAuditWeight*5/4, true)
}
