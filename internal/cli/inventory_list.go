package cli

import (
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
	"pace-node/internal/util/display"
)

// listInventory prints the stored rows. Only the JSON has their values, because a script must ask for those.
func listInventory(s *session.Session) error {
	if _, err := fleetForRows(s); err != nil {
		return err
	}
	page, err := fetchRows(s, api.RowsQuery{})
	if err != nil {
		return err
	}

	doc := &api.Inventory{Unfinished: page.Unfinished, InDoubt: page.InDoubt}
	names := map[string]string{} // of the machines, by id
	for _, m := range page.Machines {
		if m.Row.Exists() {
			names[m.ID] = nameOfMachine(m)
			doc.Rows = append(doc.Rows, api.InventoryRow{
				Name: m.Row.Name, Machine: &api.Machine{ID: m.ID, Name: m.Name},
				Labels: fleet.LabelEdit{}.AppliedTo(m.Row.Labels), Values: m.Row.DecodeValues(),
			})
		}
	}
	for _, name := range page.Waiting {
		doc.Rows = append(doc.Rows, api.InventoryRow{
			Name: name, Labels: map[string]string{}, Values: map[string]string{},
		})
	}
	slices.SortFunc(doc.Rows, func(a, b api.InventoryRow) int { return display.CompareNames(a.Name, b.Name) })
	return s.UI.Print(doc, func(t *ui.Text) { printInventory(s, t, doc, names) })
}

func printInventory(s *session.Session, t *ui.Text, doc *api.Inventory, names map[string]string) {
	var rows [][]ui.Styled
	for _, row := range doc.Rows {
		machine := ui.Yellow("(none)")
		if row.Machine != nil {
			machine = ui.Plain(names[row.Machine.ID])
		}
		labels := strings.Join(fleet.LabelWords(row.Labels), " ")
		values := fmt.Sprint(len(row.Values))
		rows = append(rows, []ui.Styled{ui.Plain(row.Name), machine, ui.Plain(values), ui.Plain(labels)})
	}
	if len(rows) > 0 {
		t.Table(rows, "ROW", "MACHINE", "VALUES", "LABELS")
		t.Line("\nTo see the values, add --json.")
	} else {
		t.Line("%s", s.Hint("The fleet has no rows. To give it some, run: pacectl inventory FILE"))
	}

	if doc.InDoubt {
		t.Line("%s", ui.Yellow("The fleet may have lost changes, as in a recovery, so rows may be old or missing."))
	} else if doc.Unfinished {
		t.Line("%s", ui.Yellow("The last inventory command has stored only a part of its file."))
	}
}
