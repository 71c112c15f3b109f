package inventory

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/util/display"
)

// Plan is the difference between a file and the fleet.
type Plan struct {
	Edits     []Edit // sorted by the machines' names
	AddNames  []string
	DropNames []string // of the stored rows that the file lacks

	// Unbound has the lines without a machine, and the machines that go on waiting for a row.
	Unbound []api.UnboundRow
	// Lacking has the machines without an edit whose row has not reached them, or has failed there.
	Lacking []api.MachineRow
	// Losses says what the plan removes, in phrases such as "the column port". An incomplete file would do the same.
	Losses []string
	// InDoubt is set after a recovery. Losses then lacks whatever the fleet has forgotten.
	InDoubt bool
	// Unsure has the machines that get no row after a recovery. They may have had one, and would lose its values.
	Unsure []api.MachineRow
	// HasUnclaimedRow is set if a row without a machine may belong to one in Unsure, which has another name.
	HasUnclaimedRow bool
	// MustStore is set if the fleet needs a command, even without an edit.
	MustStore bool
}

// Edit is what changes on one machine.
type Edit struct {
	Machine api.MachineRow
	Line    Line // is zero if the machine gets no row
	Labels  fleet.LabelEdit
	Cells   []Cell
	// ByPerson is set if the operator must confirm that this is the machine of the line.
	ByPerson bool
}

// Cell is a change in one column. An empty text means none.
type Cell struct {
	Column   string
	Old, New string
	IsLabel  bool // otherwise the texts may be passwords
}

// Action returns added, changed or removed.
func (c Cell) Action() string {
	switch {
	case c.Old == "":
		return "added"
	case c.New == "":
		return "removed"
	}
	return "changed"
}

// Compare returns what a file changes. unattended is the flag --yes. The error is about the file.
func Compare(t Table, stored Stored, unattended bool) (Plan, error) {
	b, err := bind(t, stored, unattended)
	if err != nil {
		return Plan{}, err
	}
	p := Plan{Unbound: b.unbound, InDoubt: stored.InDoubt}
	isListed := map[string]bool{}
	for _, line := range t.Lines {
		isListed[line.Name] = true
	}
	hasNewName := p.compareNames(t, stored, isListed)

	isUnbound := map[string]bool{}
	for _, row := range b.unbound {
		isUnbound[row.Name] = true
	}
	for _, m := range stored.Machines {
		line := cmp.Or(b.lineOf[m.ID], &Line{})
		edit := compareOne(m, *line)
		edit.ByPerson = b.byPerson[m.ID]
		switch {
		// After a recovery, a machine may have another row than the fleet thinks.
		case len(edit.Cells) > 0 || m.Row.Name != line.Name || stored.InDoubt:
			if err := edit.checkLabels(); err != nil {
				return Plan{}, err
			}
			p.Edits = append(p.Edits, edit)
		case m.LacksRow:
			p.Lacking = append(p.Lacking, m)
		}

		if name := strings.ToLower(m.Name); !line.Exists() && isListed[name] && !isUnbound[name] {
			p.Unbound = append(p.Unbound, secondMachine(m))
		}
	}

	slices.SortStableFunc(p.Edits, func(a, b Edit) int { return display.CompareNames(a.Machine.Name, b.Machine.Name) })
	p.Losses = p.findLosses(t, isListed)
	if stored.InDoubt {
		p.findUnsure(stored, b, isListed)
	}
	isIncomplete := stored.First || stored.Unfinished || stored.InDoubt
	p.MustStore = len(p.Edits)+len(p.DropNames) > 0 || hasNewName || isIncomplete
	return p, nil
}

// compareNames sets AddNames and DropNames, and reports whether the file has a row that the fleet does not list.
func (p *Plan) compareNames(t Table, stored Stored, isListed map[string]bool) (hasNewName bool) {
	isStored := map[string]bool{}
	for _, name := range stored.Waiting {
		isStored[name] = true
	}
	for _, m := range stored.Machines {
		isStored[m.Row.Name] = true
	}
	delete(isStored, "")

	// Add a stored row's name too, because an interrupted command may have dropped it.
	for _, line := range t.unsettled(stored) {
		p.AddNames = append(p.AddNames, line.Name)
		hasNewName = hasNewName || !isStored[line.Name]
	}
	maps.DeleteFunc(isStored, func(name string, _ bool) bool { return isListed[name] })
	p.DropNames = slices.Sorted(maps.Keys(isStored))
	return hasNewName
}

// findUnsure sets Unsure and HasUnclaimedRow. A machine with the name of a row is safe, because it awaits that row.
func (p *Plan) findUnsure(stored Stored, b binding, isListed map[string]bool) {
	isAwaited := map[string]bool{}
	for _, m := range stored.Machines {
		if name := strings.ToLower(m.Name); b.lineOf[m.ID] == nil && isListed[name] {
			isAwaited[name] = true
		} else if b.lineOf[m.ID] == nil {
			p.Unsure = append(p.Unsure, m)
		}
	}
	isUnclaimed := func(row api.UnboundRow) bool { return !isAwaited[row.Name] }
	p.HasUnclaimedRow = len(p.Unsure) > 0 && slices.ContainsFunc(b.unbound, isUnclaimed)
}

// secondMachine describes a machine that has the name of another machine's row.
func secondMachine(m api.MachineRow) api.UnboundRow {
	return api.UnboundRow{Name: strings.ToLower(m.Name), Why: fmt.Sprintf(
		"The machine %s gets no values, because it calls itself %s, and another machine has that row. "+
			"After a reinstall, run: pacectl replace OLD-ID NEW-ID. Otherwise rename or remove it.",
		display.Word(m.ID), display.Word(m.Name))}
}

func compareOne(m api.MachineRow, line Line) Edit {
	edit := Edit{Machine: m, Line: line, Labels: fleet.LabelEdit{Assign: map[string]string{}}}

	// Remove only the labels of the stored row. Others may be from an invite, or from "pacectl label".
	for _, key := range keysOfBoth(m.Row.Labels, line.Labels) {
		cell := Cell{Column: LabelPrefix + key, Old: m.Labels[key], New: line.Labels[key], IsLabel: true}
		switch {
		case cell.Old == cell.New: // The machine has this label already, so only its row may change.
			cell.Old = m.Row.Labels[key]
		case cell.New == "":
			edit.Labels.Remove = append(edit.Labels.Remove, key)
		default:
			edit.Labels.Assign[key] = cell.New
		}
		if cell.Old != cell.New {
			edit.Cells = append(edit.Cells, cell)
		}
	}

	if m.Row.Values != line.Values {
		before, after := m.Row.DecodeValues(), line.DecodeValues()
		for _, column := range keysOfBoth(before, after) {
			if before[column] != after[column] {
				edit.Cells = append(edit.Cells, Cell{Column: column, Old: before[column], New: after[column]})
			}
		}
	}
	return edit
}

func keysOfBoth(a, b map[string]string) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	return slices.Compact(keys)
}

// Relabels reports whether the machine's labels change.
func (e Edit) Relabels() bool { return len(e.Labels.Assign)+len(e.Labels.Remove) > 0 }

// checkLabels finds what the fleet would refuse, so that a late batch does not fail after an early one is stored.
func (e Edit) checkLabels() error {
	if reason, hint := fleet.WhyInvalidLabels(e.Labels.AppliedTo(e.Machine.Labels)); reason != "" {
		return fmt.Errorf("line %d: with the machine's other labels, %s. %s", e.Line.Number, reason,
			strings.TrimSuffix(hint, "."))
	}
	return nil
}

func (p *Plan) findLosses(t Table, isListed map[string]bool) (losses []string) {
	for _, name := range p.DropNames {
		losses = append(losses, "the row "+display.Word(name))
	}
	isNamed := map[string]bool{} // the columns that losses has already

	var labels []string
	for _, edit := range p.Edits {
		machine := display.Word(edit.Machine.Name)
		if !edit.Line.Exists() {
			// An id moves a listed row to another machine. Only a hacked voter reports labels of a row without a name.
			if name := edit.Machine.Row.Name; isListed[name] || (name == "" && edit.Relabels()) {
				losses = append(losses, "the row of "+machine)
			}
			continue
		}
		for _, cell := range edit.Cells {
			switch {
			case cell.New != "" || isNamed[cell.Column]:
			case !t.Filled[cell.Column]: // An export that cannot read a column may still print its heading.
				isNamed[cell.Column] = true
				losses = append(losses, "the column "+display.Word(cell.Column))
			case cell.IsLabel:
				labels = append(labels, "the label "+strings.TrimPrefix(cell.Column, LabelPrefix)+" of "+machine)
			}
		}
	}
	return append(losses, labels...)
}
