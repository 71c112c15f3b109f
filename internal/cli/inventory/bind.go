package inventory

// This file decides which machine gets which row. A row holds passwords and assigns labels, and any machine can take
// any name. So a row stays with its machine, and finds one by name only under the rules of bindByName.

import (
	"fmt"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/util/display"
)

// Stored is the part of the fleet's inventory that may differ from a file.
type Stored struct {
	api.RowsPage // the first page, with the machines of all pages, and those of NamesToLookUp
}

// NamesToLookUp returns the names and ids of the machines that Compare needs, besides those that stored has.
func NamesToLookUp(t Table, stored Stored) (words []string) {
	holders := map[string]string{} // ids, by the name of their row
	for _, m := range stored.Machines {
		holders[m.Row.Name] = m.ID
	}
	for _, line := range t.unsettled(stored) {
		switch holder := holders[line.Name]; {
		case line.ID != "" && line.ID != holder:
			words = append(words, line.ID)
		case holder == "":
			words = append(words, line.Name)
		}
	}
	return words
}

// unsettled returns the lines that are not known to be in effect.
func (t Table) unsettled(stored Stored) (lines []*Line) {
	for _, at := range stored.Unmatched {
		if at >= 0 && at < len(t.Lines) { // The leader may be hacked.
			lines = append(lines, &t.Lines[at])
		}
	}
	return lines
}

// binding gives lines to machines.
type binding struct {
	lineOf  map[string]*Line // by the machine's id
	unbound []api.UnboundRow
	// byPerson has the ids of the machines that get their line only because a person confirms it.
	byPerson map[string]bool
}

// bind finds the machine of each line. With unattended, nobody can confirm a machine.
func bind(t Table, stored Stored, unattended bool) (binding, error) {
	b := binding{lineOf: map[string]*Line{}, byPerson: map[string]bool{}}
	byID := map[string]*api.MachineRow{}
	holders := map[string]*api.MachineRow{} // by the name of their row
	named := map[string][]*api.MachineRow{}
	for i := range stored.Machines {
		m := &stored.Machines[i]
		name := strings.ToLower(m.Name)
		byID[m.ID] = m
		holders[m.Row.Name] = m
		named[name] = append(named[name], m)
	}
	isUnsettled := map[*Line]bool{}
	for _, line := range t.unsettled(stored) {
		isUnsettled[line] = true
	}

	var newLines []*Line
	for i := range t.Lines {
		line := &t.Lines[i]
		m := holders[line.Name]
		// A typo must not take the row from its machine. The machine of a settled line is not in stored.
		if isUnsettled[line] && line.ID != "" && byID[line.ID] == nil && m != nil {
			return b, fmt.Errorf("line %d: no machine has that id, and the row now belongs to %s",
				line.Number, display.Word(m.ID))
		} else if line.ID != "" {
			m = byID[line.ID]
		}

		switch {
		case m != nil && b.lineOf[m.ID] != nil:
			return b, fmt.Errorf("lines %d and %d are both for the machine %s; delete one, or give it another id",
				b.lineOf[m.ID].Number, line.Number, display.Word(m.ID))
		case m != nil:
			b.lineOf[m.ID] = line
		case isUnsettled[line] && line.ID != "":
			b.leave(line.Name, "No machine has the id in line %d. Once it has joined, run this command again.",
				line.Number)
		case isUnsettled[line]:
			newLines = append(newLines, line)
		}
	}

	for _, line := range newLines {
		b.bindByName(line, named[line.Name], stored.First, unattended)
	}
	return b, nil
}

const useID = `On the right machine, run "sudo pace-node --print-identity", and put its id into a column "id".`

// bindByName gives a new line to the one machine with its name that has no other row, and was not renamed.
// After the first inventory, the machine must have the line's labels already, or the operator must confirm it.
func (b *binding) bindByName(line *Line, named []*api.MachineRow, isFirst, unattended bool) {
	var free, fit []*api.MachineRow
	for _, m := range named {
		if b.lineOf[m.ID] == nil {
			free = append(free, m)
		}
		if b.lineOf[m.ID] == nil && !m.Renamed {
			fit = append(fit, m)
		}
	}

	switch {
	case len(named) == 0:
		b.leave(line.Name, "No machine has that name. Once it has joined, run this command again.")
	case len(free) == 0:
		b.leave(line.Name, "The machine with that name has the row %s. %s",
			display.Word(b.lineOf[named[0].ID].Name), useID)
	case len(fit) == 0:
		b.leave(line.Name, "A machine has that name, but only since it was renamed. %s", useID)
	case len(fit) > 1:
		b.leave(line.Name, "Several machines have that name. Remove those that are gone. Or: %s", useID)
	case isFirst || (len(line.Labels) > 0 && line.IsAssignedIn(fit[0].Labels)):
		b.lineOf[fit[0].ID] = line
	case unattended:
		b.leave(line.Name, "A machine has that name, but any machine can take any name. "+
			"To confirm it, run this command in a terminal, without --yes.")
	default:
		b.lineOf[fit[0].ID] = line
		b.byPerson[fit[0].ID] = true
	}
}

func (b *binding) leave(name, format string, args ...any) {
	why := "The row " + display.Word(name) + " has no machine. " + fmt.Sprintf(format, args...)
	b.unbound = append(b.unbound, api.UnboundRow{Name: name, Why: why})
}
