package terms

import (
	"maps"
	"slices"
)

// MaxSignedLabels limits one signed change of labels, in bytes. A machine verifies each change of its labels itself,
// and all the changes that it needs must fit into one request.
const MaxSignedLabels = 14 << 10

// LabelEdit assigns labels to machines, and removes others. Labels that it does not name stay.
type LabelEdit struct {
	Machines []string          `json:"machines"` // ids
	Assign   map[string]string `json:"assign,omitempty"`
	Remove   []string          `json:"remove,omitempty"` // keys
}

// Keys returns the keys of the labels that e assigns or removes.
func (e LabelEdit) Keys() []string { return append(slices.Sorted(maps.Keys(e.Assign)), e.Remove...) }

// AppliedTo returns the labels that a machine has after the edit. It does not modify the map that it is given.
func (e LabelEdit) AppliedTo(before map[string]string) map[string]string {
	labels := map[string]string{}
	maps.Copy(labels, before)
	maps.Copy(labels, e.Assign)
	for _, key := range e.Remove {
		delete(labels, key)
	}
	return labels
}
