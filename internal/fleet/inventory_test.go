package fleet

import (
	"fmt"
	"strings"
	"testing"
)

func setRows(part RowsPart, rows map[string]Row, names ...string) Command {
	return cmd(SetRows{Part: part, First: true, Rows: rows, AddNames: names})
}

func TestRowEndsWithItsMachineButItsNameStays(t *testing.T) {
	s := newFleet(t, RoleLearner)
	must(t, s, setRows(LastRows, map[string]Row{id(1): NewRow("pc1", nil, map[string]string{"v": "hunter2"})}, "pc1"))
	must(t, s, remove(1))
	if strings.Contains(string(s.Snapshot()), "hunter2") {
		t.Error("the removed machine's values stay in the state")
	}
	equal(t, s.View().WaitingRows(), []string{"pc1"})

	reinstalled := newMember(2, key(2))
	reinstalled.Name, reinstalled.Format = "PC1", Format
	must(t, s, cmd(Approve{Member: reinstalled}))
	equal(t, s.View().AwaitsRow(new(member(s, 2))), true)

	must(t, s, cmd(SetRows{Part: LastRows, DropNames: []string{"pc1"}}))
	released := member(s, 2)
	equal(t, s.View().AwaitsRow(&released), false)
	equal(t, released.HelperRevision(), s.View().Revision())
}

func TestOnlyARenameAfterTheFirstInventoryCounts(t *testing.T) {
	s := newFleet(t, RoleLearner)
	rename := func(name string) bool {
		must(t, s, cmd(Announce{ID: id(1), Name: name}))
		return member(s, 1).Renamed
	}
	equal(t, rename("birch"), false)
	must(t, s, setRows(LastRows, nil))
	equal(t, []bool{rename("BIRCH"), rename("vault"), rename("birch")}, []bool{false, true, true})
}

func TestOnlyAWholeInventoryEndsTheDoubtAfterARecovery(t *testing.T) {
	s := newFleet(t, RoleLearner)
	must(t, s, setRows(LastRows, nil))
	for _, s := range []*State{restore(t, s.View().SnapshotFor(id(1))), s} {
		must(t, s, cmd(Recover{ID: id(1), RecoveryID: "r"}), setRows(MoreRows, nil), setRows(MovedRow, nil))
		equal(t, []bool{s.View().RowsInDoubt(), s.View().IsFirstInventory()}, []bool{true, false})
		must(t, s, setRows(LastRows, nil))
		equal(t, []bool{s.View().RowsInDoubt(), s.View().Inventory().Unfinished}, []bool{false, false})
	}
}

func TestLossOfChangesPutsRowsInDoubt(t *testing.T) {
	s := newFleet(t, RoleLearner)
	must(t, s, setRows(LastRows, nil), cmd(AuditMany{What: ActionChangesLost, Machines: []string{id(1)}}))
	equal(t, s.View().RowsInDoubt(), true)
	must(t, s, setRows(LastRows, nil))
	equal(t, s.View().RowsInDoubt(), false)
}

func TestNewValuesAreHiddenFromLearners(t *testing.T) {
	sent, _ := ForLearners(cmd(SetRows{Part: LastRows, Rows: map[string]Row{id(1): {Name: "pc1"}}}).Encode())
	equal(t, IsEmptyCommand(sent), true)
}

func TestRoomForSignedLabelsCountsWhatTheyReplace(t *testing.T) {
	const size = 14 << 10
	const count = 2 * MaxLabelChangeBytes / size / 3 // These take two thirds of the room.
	s := largeFleet(t, count)
	plan := func(key string) (planned []PlannedLabels) {
		for n := range count {
			planned = append(planned, PlannedLabels{Machines: []string{id(n)}, Keys: []string{key}, Size: size})
		}
		return planned
	}

	equal(t, s.View().HasRoomFor(plan("rack")), true)
	for n := range count {
		must(t, s, cmd(Label{
			Machines: []string{id(n)}, Assign: map[string]string{"rack": fmt.Sprint(n)},
			LabelChange: &LabelChange{Signed: text(size), Writes: []string{"rack"}},
		}))
	}
	before := s.Snapshot()
	equal(t, []bool{s.View().HasRoomFor(plan("rack")), s.View().HasRoomFor(plan("room"))}, []bool{true, false})
	equal(t, string(s.Snapshot()) == string(before), true)
}
