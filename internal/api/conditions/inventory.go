package conditions

import (
	"pace-node/internal/api"
	"pace-node/internal/util/suggest"
)

// addInventory adds the problems that only "pacectl inventory" ends.
func (a *assessment) addInventory() {
	warn := func(id, detail string) {
		a.add(api.Problem{ID: id, Level: api.Warning, Detail: detail, Remedy: suggest.Inventory})
	}

	switch waiting := a.Summary.AwaitingRow; {
	case a.Inventory == nil:
	case a.Inventory.InDoubt:
		warn(InventoryIncomplete, "The fleet may have lost changes, as in a recovery, so rows may be old or missing. "+
			"No machine gets new values or certificates until you deliver the current file")
	case a.Inventory.Unfinished:
		warn(InventoryIncomplete, "An inventory command has stored only a part of its file. "+
			"Unless it is still running, run it again")
	case waiting.Count == 1 && len(waiting.First) == 1:
		warn(RowAwaited, a.title(waiting.First[0])+" has the name of a row, and gets no values until it has that row")
		a.problems[len(a.problems)-1].Machine = waiting.First[0].ID
	case len(waiting.First) > 0:
		warn(RowAwaited, list(waiting.First, waiting.Count, a.title)+
			" have the names of rows, and get no values until they have those rows")
	}
}
