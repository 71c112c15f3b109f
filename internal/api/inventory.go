package api

import (
	"fmt"

	"pace-node/internal/fleet"
	"pace-node/internal/util/display"
)

// This file has the documents of the inventory. Rows may hold passwords, so only administrators get rows.

// MaxRowNames limits RowsQuery.Names.
const MaxRowNames = 1000

// RowsQuery asks for machines with their rows. It selects those that have or await a row, unless Names is set.
type RowsQuery struct {
	// Digests has the fleet.RowDigest of each row of a file, one after the other. The answer leaves out the machines
	// that have such a row, with its labels. So a small edit has a small answer, even in a large fleet.
	Digests []byte `json:"digests,omitempty"`
	// Names selects the machines with these names or ids instead.
	Names []string `json:"names,omitempty"`
	// After is the RowsPage.Next of the previous page.
	After string `json:"after,omitempty"`
}

// RowsPage answers a RowsQuery.
type RowsPage struct {
	Revision   uint64 `json:"revision"`             // see fleet.Inventory.Changed
	First      bool   `json:"first,omitempty"`      // see fleet.View.IsFirstInventory
	Unfinished bool   `json:"unfinished,omitempty"` // see fleet.Inventory
	InDoubt    bool   `json:"in_doubt,omitempty"`   // see fleet.View.RowsInDoubt; then every machine is selected
	FleetSize  int    `json:"fleet_size"`

	// Only the first page has these two, and only without RowsQuery.Names.
	Unmatched []int    `json:"unmatched,omitempty"` // the positions of the digests for which no machine is left out
	Waiting   []string `json:"waiting,omitempty"`   // see fleet.View.WaitingRows

	Machines []MachineRow `json:"machines"`       // sorted by id
	Next     string       `json:"next,omitempty"` // is set if another page follows
}

// MachineRow is a machine with its row.
type MachineRow struct {
	ID         string            `json:"id"`
	Name       string            `json:"name,omitempty"`
	SharedName bool              `json:"shared_name,omitempty"`
	Renamed    bool              `json:"renamed,omitempty"` // see fleet.Member
	Labels     map[string]string `json:"labels,omitempty"`  // all of the machine's
	Row        fleet.Row         `json:"row,omitzero"`
	LacksRow   bool              `json:"lacks_row,omitempty"` // see fleet.Member.LacksRow
	Turn       int               `json:"turn,omitempty"`      // see fleet.Order.TurnOf
}

// Member returns what is needed to name the machine.
func (m *MachineRow) Member() MemberStatus {
	return MemberStatus{ID: m.ID, Name: m.Name, SharedName: m.SharedName}
}

// RowsRequest is one batch of changed rows. The fields mean the same as in fleet.SetRows.
type RowsRequest struct {
	// Seen is the RowsPage.Revision that the changes were computed from, or the Done.Revision of the previous batch.
	Seen    uint64         `json:"seen"`
	Part    fleet.RowsPart `json:"part"`
	Command uint64         `json:"command"`

	DropNames []string             `json:"drop_names,omitempty"`
	AddNames  []string             `json:"add_names,omitempty"`
	Rows      map[string]fleet.Row `json:"rows,omitempty"`
	Labels    []LabelRequest       `json:"labels,omitempty"`
}

// InventoryStatus sums up the inventory. Every member may read it.
type InventoryStatus struct {
	Rows int `json:"rows"`
	// WithoutMachine counts the rows that wait for a machine.
	WithoutMachine int `json:"without_machine"`
	// Answers is set if the fleet has no helper, so that each machine's row is its whole answer.
	Answers bool `json:"answers,omitempty"`
	// Unfinished is set while an inventory command has stored only a part of its file.
	Unfinished bool `json:"unfinished,omitempty"`
	// InDoubt is set from a recovery until the next inventory command. No machine gets new values meanwhile.
	InDoubt bool `json:"in_doubt,omitempty"`
}

// InventoryStatusOf sums up the inventory in a voter's state. It returns nil if there is none.
func InventoryStatusOf(v *fleet.View) *InventoryStatus {
	if !v.HasInventory() {
		return nil
	}
	return &InventoryStatus{
		Rows: len(v.Inventory().Names), WithoutMachine: len(v.WaitingRows()), Answers: v.AnswersWithRows(),
		Unfinished: v.Inventory().Unfinished, InDoubt: v.RowsInDoubt(),
	}
}

// Describe returns a sentence that counts the rows.
func (i *InventoryStatus) Describe() string {
	text := "The inventory has " + display.Plural(i.Rows, "row", "rows")
	if i.WithoutMachine > 0 {
		text += fmt.Sprintf(", %d without a machine", i.WithoutMachine)
	}
	return text + "."
}

// DescribeAnswers returns a sentence if the rows take the place of a helper, and otherwise "". i may be nil.
func (i *InventoryStatus) DescribeAnswers() string {
	if i == nil || !i.Answers {
		return ""
	}
	return "The fleet has no helper, so each machine's answer is its row of the inventory."
}

// Inventory is what "pacectl inventory --json" prints without a file.
type Inventory struct {
	V    int            `json:"v"`
	Rows []InventoryRow `json:"rows"` // sorted by name
	// Unfinished is set if the last inventory command has stored only a part of its file.
	Unfinished bool `json:"unfinished,omitempty"`
	// InDoubt is set from a recovery until the next inventory command. Rows may be old or missing.
	InDoubt bool `json:"in_doubt,omitempty"`
}

// InventoryRow is a stored row. Of a row without a machine, only the name is stored.
type InventoryRow struct {
	Name    string            `json:"name"`
	Machine *Machine          `json:"machine"` // null if the row has none
	Labels  map[string]string `json:"labels"`  // those that the row assigns
	Values  map[string]string `json:"values"`  // may hold passwords
}

// InventoryDiff is what "pacectl inventory FILE --dry-run --json" prints. It has no values.
type InventoryDiff struct {
	V        int           `json:"v"`
	Differs  bool          `json:"differs"`  // the command exits with 3
	Machines []MachineDiff `json:"machines"` // those whose row or labels would change, sorted by name
	// Dropped has the names of the stored rows that the file lacks.
	Dropped []string `json:"dropped"`
	// Unbound has the rows that would get no machine, and the machines that would go on waiting for a row.
	Unbound []UnboundRow `json:"unbound"`
	// Lacking has the machines whose row stays the same, but has not reached them, or has failed there.
	Lacking []Machine `json:"lacking"`
}

// MachineDiff says what would change on one machine.
type MachineDiff struct {
	Machine Machine      `json:"machine"`
	OldRow  string       `json:"old_row,omitempty"` // the name of its stored row; absent if it has none
	Row     string       `json:"row,omitempty"`     // the name of its row in the file; absent if it has none
	Columns []ColumnDiff `json:"columns,omitempty"`
}

// ColumnDiff names a cell that would change.
type ColumnDiff struct {
	Column string `json:"column"` // such as threads or labels.role
	Action string `json:"action"` // added, changed or removed
}

// UnboundRow is a row and a machine that do not find each other.
type UnboundRow struct {
	Name string `json:"name"`
	Why  string `json:"why"` // one or more sentences, with what to do
}
