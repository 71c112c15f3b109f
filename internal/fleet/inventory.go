package fleet

import (
	"maps"
	"slices"
	"strings"
)

// This file has the fleet's inventory as a whole, and the command that changes it. rows.go has one machine's row.
// Learners know only that the fleet has an inventory, so that a fleet which is recovered on one misses its rows.

// inventoryFormat is the first format that has an inventory.
const inventoryFormat = 3

// MaxRows limits the rows of an inventory, including those without a machine.
const MaxRows = MaxMembers

// Inventory is what voters hold of the inventory, besides the members' rows.
type Inventory struct {
	Changed    uint64 `json:"changed,omitempty"`    // the revision of the last batch, which shows a second writer
	Completed  bool   `json:"completed,omitempty"`  // an inventory command has ended
	Unfinished bool   `json:"unfinished,omitempty"` // a command has sent some of its batches, but not the last
	InDoubt    bool   `json:"in_doubt,omitempty"`   // see View.RowsInDoubt
	// Delivering is set by the first batch that has rows, or ends a command. A command sends all its names before that.
	Delivering bool `json:"delivering,omitempty"`
	// Names has the name of every row, sorted. It stays when the row ends with its machine.
	Names []string `json:"row_names,omitempty"`
}

// HasInventory reports whether the fleet has ever stored an inventory. Learners know that too.
func (v *View) HasInventory() bool { return v.data.HasInventory }

// Inventory is zero until the first inventory command. Only voters hold it. The result is read-only.
func (v *View) Inventory() Inventory { return v.data.Inventory }

// CanStoreRows reports whether every member can read an inventory command.
func (v *View) CanStoreRows() bool { return v.WriteFormat() >= inventoryFormat }

// IsFirstInventory reports whether the next inventory command is the fleet's first, or finishes that one.
func (v *View) IsFirstInventory() bool { return !v.Inventory().Completed && !v.RowsInDoubt() }

// RowsInDoubt reports whether a recovery or a loss of changes may have lost rows or brought back old ones, and no
// inventory command has completed since.
func (v *View) RowsInDoubt() bool { return v.Inventory().InDoubt }

// AnswersWithRows reports whether each machine's row is its whole answer, because the fleet records no helper.
func (v *View) AnswersWithRows() bool {
	return (v.Inventory().Delivering || v.RowsInDoubt()) && !v.Helper().IsExpected()
}

// ListsRow reports whether the inventory has a row with this name, in upper or lower case.
func (v *View) ListsRow(name string) bool {
	if len(v.data.Inventory.Names) == 0 {
		return false
	}
	_, found := slices.BinarySearch(v.data.Inventory.Names, strings.ToLower(name))
	return found
}

// AwaitsRow reports whether m has no row, but the name of one. Such a machine gets no answer: it may need that row,
// but any machine can take any name, so only an inventory command may give it the row.
func (v *View) AwaitsRow(m *Member) bool { return !m.Row.Exists() && v.ListsRow(m.Name) }

// WaitingRows returns the names of the rows that no machine has, sorted.
func (v *View) WaitingRows() []string {
	names := v.Inventory().Names
	if len(names) == 0 {
		return nil
	}
	isBound := make(map[string]bool, len(names))
	for m := range v.ReadMembers() {
		isBound[m.Row.Name] = true
	}
	return without(names, func(name string) bool { return isBound[name] })
}

// RowsPart says which part of which command a batch is.
type RowsPart string

// The parts.
const (
	MoreRows RowsPart = "more" // of an inventory command that sends further batches
	LastRows RowsPart = "last" // of an inventory command
	MovedRow RowsPart = "move" // of "pacectl replace", which knows nothing about the rest of the file
)

// SetRows is one batch of changed rows. It carries their labels too, so that no helper sees half of an edit.
//
// Learners get only the labels. So no rule about rows may refuse the command, and the leader checks those beforehand.
type SetRows struct {
	Part    RowsPart `json:"part,omitempty"`
	First   bool     `json:"first,omitempty"`   // the fleet has had no inventory
	Command uint64   `json:"command,omitempty"` // see Change.Number

	DropNames []string       `json:"drop_names,omitempty"`
	AddNames  []string       `json:"add_names,omitempty"`
	Rows      map[string]Row `json:"rows,omitempty"` // by id; an empty row takes the machine's row away
	Labels    []Label        `json:"labels,omitempty"`
}

func (c SetRows) redacted() Payload {
	if !c.First && len(c.Labels) == 0 { // New values cost the learners nothing.
		return empty{}
	}
	public := SetRows{First: c.First}
	for _, label := range c.Labels {
		public.Labels = append(public.Labels, Label{LabelEdit: label.LabelEdit})
	}
	return public
}

func (c SetRows) apply(tx *transaction) *refusal {
	var details []string // for the audit log, which names no value
	for _, label := range c.Labels {
		changed, refused := label.edit(tx)
		if refused != nil {
			return refused
		}
		if len(changed) > 0 {
			details = append(details, label.auditText())
		}
	}
	if c.First {
		tx.data.HasInventory = true
		tx.establish()
	}

	change := RowsChange(min(c.Command, MaxChangeNumber))
	changed := tx.putRows(c.Rows, change)
	tx.editRowNames(c.DropNames, c.AddNames, change)
	if len(changed) > 0 {
		tx.auditMachines(ActionRows, "", strings.Join(details, "; "), changed...)
	}

	inventory := &tx.data.Inventory
	inventory.Changed = tx.Revision()
	inventory.Delivering = inventory.Delivering || len(c.Rows) > 0 || c.Part == LastRows
	if c.Part == MoreRows {
		inventory.Unfinished = true
	} else if c.Part == LastRows {
		inventory.Unfinished = false
		inventory.InDoubt = false
		inventory.Completed = true
	}
	tx.result.Changed |= ChangedProgress | ChangedOther
	return nil
}

// putRows stores rows, by id, and returns their machines.
func (tx *transaction) putRows(rows map[string]Row, change Change) (changed []AuditMachine) {
	for _, id := range slices.Sorted(maps.Keys(rows)) {
		if m, isMember := tx.Member(id); isMember && rows[id].check() == nil {
			tx.putRow(m, rows[id], change)
			changed = append(changed, AuditMachine{ID: id})
		}
	}
	return changed
}

// putRow gives m a row. m then needs a new answer, and applies its bundle with that answer.
func (tx *transaction) putRow(m Member, row Row, change Change) {
	m.Row = row
	m.Row.Changed = tx.Revision()
	if push := tx.Rollout().NewestFor(&m); push != nil && push.RunsOn(&m) {
		tx.request(&m, change)
	}
	tx.put(m)
}

// editRowNames changes Inventory.Names. A machine that has waited for a dropped row now gets an answer without one.
func (tx *transaction) editRowNames(drop, add []string, change Change) {
	add = without(add, func(name string) bool { return name == "" || isInvalidName(name) || tx.ListsRow(name) })
	if len(drop)+len(add) == 0 {
		return
	}

	var released []Member // Collect them first, because put changes the index.
	isDropped := map[string]bool{}
	for _, name := range drop {
		isDropped[name] = true
		for entry := range tx.membersNamed(name) {
			if m := tx.members.resolve(entry).member(); tx.AwaitsRow(m) && m.Row.Changed != tx.Revision() {
				released = append(released, *m)
			}
		}
	}
	for _, m := range released {
		tx.putRow(m, Row{}, change)
	}

	names := append(without(tx.data.Inventory.Names, func(name string) bool { return isDropped[name] }), add...)
	slices.Sort(names)
	names = slices.Compact(names)
	tx.data.Inventory.Names = names[:min(len(names), MaxRows)]
}

func isInvalidName(name string) bool { return checkText("name", name, MaxName) != nil }

func (i Inventory) valid() bool {
	return slices.IsSorted(i.Names) && !slices.ContainsFunc(i.Names, isInvalidName)
}

// noteRename marks a machine that takes another name, once the fleet has an inventory. See Member.Renamed.
func (tx *transaction) noteRename(m *Member, name string) {
	if tx.HasInventory() && !strings.EqualFold(m.Name, name) {
		m.Renamed = true
	}
}
