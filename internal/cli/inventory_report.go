package cli

// This file prints what an inventory changes.

import (
	"cmp"
	"fmt"
	"strconv"

	"pace-node/internal/api"
	"pace-node/internal/cli/inventory"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/machine/config"
	"pace-node/internal/util/slicesx"
)

type inventoryReport struct {
	inventory.Plan
	stored      inventory.Stored
	showsValues bool // any value may be a password; labels are always shown
}

func nameOfMachine(m api.MachineRow) string { return session.NameOf(m.Member()) }

// printChanges prints nothing with --json, because the result follows.
func (r inventoryReport) printChanges(s *session.Session) {
	if !s.UI.JSON {
		_ = s.UI.Print(nil, r.addChanges) // OutputError reports a failed write later.
	}
}

func (r inventoryReport) addChanges(t *ui.Text) {
	losesRow := map[string]bool{} // by the row's name
	for _, edit := range r.Edits {
		name := nameOfMachine(edit.Machine)
		switch old := edit.Machine.Row.Name; {
		case old == edit.Line.Name:
		case old == "":
			t.Line("%s  gets the row %s", name, edit.Line.Name)
		case !edit.Line.Exists():
			t.Line("%s  %s %s", name, ui.Yellow("loses the row"), old)
		default:
			t.Line("%s  gets the row %s in place of %s", name, edit.Line.Name, old)
		}
		losesRow[edit.Machine.Row.Name] = true

		for _, cell := range edit.Cells {
			t.Line("%s  %s  %s", name, cell.Column, r.describe(cell))
		}
	}
	for _, name := range r.DropNames {
		if !losesRow[name] {
			t.Line("The row %s is removed. It has no machine.", name)
		}
	}
}

func (r inventoryReport) describe(cell inventory.Cell) string {
	if !cell.IsLabel && !r.showsValues {
		return cell.Action()
	}
	quote := func(text string) string {
		if text == "" {
			return "(none)"
		}
		return strconv.Quote(text)
	}
	return quote(cell.Old) + " -> " + quote(cell.New)
}

// summary returns the sentences that end the changes. verb is "changes" or "would change".
func (r inventoryReport) summary(verb string) (lines []string) {
	if r.InDoubt {
		lines = append(lines, "The fleet may have lost changes, so every machine gets a new answer.")
	}
	if len(r.Unsure) > 0 {
		lines = append(lines, "Values may be lost, because "+describeUnsure(r.Plan)+".")
	}
	return append(lines, fmt.Sprintf("This %s %d of %s.", verb, len(r.Edits), ui.Count(r.stored.FleetSize, "machine")))
}

func describeUnsure(plan inventory.Plan) string {
	return "the fleet cannot tell whether these machines have had a row, and the file gives them none: " +
		ui.List(slicesx.Map(plan.Unsure, nameOfMachine))
}

// printDryRun exits like diff.
func (r inventoryReport) printDryRun(s *session.Session) error {
	machineOf := func(m api.MachineRow) api.Machine { return api.Machine{ID: m.ID, Name: m.Name} }
	doc := &api.InventoryDiff{
		Differs: r.MustStore || len(r.Unbound)+len(r.Lacking) > 0,
		Dropped: r.DropNames, Unbound: r.Unbound, Lacking: slicesx.Map(r.Lacking, machineOf),
	}
	for _, edit := range r.Edits {
		columns := slicesx.Map(edit.Cells, func(cell inventory.Cell) api.ColumnDiff {
			return api.ColumnDiff{Column: cell.Column, Action: cell.Action()}
		})
		doc.Machines = append(doc.Machines, api.MachineDiff{
			Machine: machineOf(edit.Machine), OldRow: edit.Machine.Row.Name, Row: edit.Line.Name, Columns: columns,
		})
	}

	err := s.UI.Print(doc, func(t *ui.Text) {
		r.addChanges(t)
		lines := []string{"The fleet has this inventory already."}
		if r.MustStore {
			lines = r.summary("would change")
		}
		if len(r.Lacking) > 0 {
			lines = append(lines, "The stored row has not reached "+ui.List(slicesx.Map(r.Lacking, nameOfMachine))+
				", or has failed there. "+s.Hint("To see why, run: pacectl machines"))
		}
		for _, line := range append(lines, describeUnbound(s, r.Unbound)...) {
			t.Line("%s", line)
		}
	})
	if doc.Differs {
		return cmp.Or[error](err, ui.ExitStatus(config.ExitDiffers))
	}
	return err
}
