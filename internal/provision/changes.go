package provision

import (
	"errors"
	"slices"

	"pace-node/internal/format/wire"
)

// maxChangeName is more bytes than the name of any setting or file has.
const maxChangeName = 1024

// checkChanges validates what a machine says that a dry run would change, and makes it printable.
// The machine may be hacked.
func checkChanges(changes *wire.AnswerChanges) (*wire.AnswerChanges, error) {
	invalid := errors.New("it reported an invalid list of changes. Check whether the machine is hacked")
	if changes == nil || len(changes.List) > wire.MaxAnswerChanges || changes.More < 0 {
		return nil, invalid
	}

	checked := wire.AnswerChanges{First: changes.First, List: []wire.AnswerChange{}, More: changes.More}
	for _, change := range changes.List {
		knownKind := change.Kind == wire.KindSetting || change.Kind == wire.KindFile
		if !knownKind || !slices.Contains(wire.AnswerActions, change.Action) || len(change.Name) > maxChangeName {
			return nil, invalid
		}
		change.Name = wire.Printable(change.Name)
		checked.List = append(checked.List, change)
	}
	return &checked, nil
}
