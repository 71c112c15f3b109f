package fleet

import (
	"cmp"
	"slices"
)

// This file remembers which machine has taken the place of a removed one. Pushes and secrets are signed for ids, so
// the new machine lacks what they have for the old id. The records decide nothing: they only cause a warning.
// They are a list of their own, because the new machine may join long after the removal.

const (
	// formersFormat is the first format that has the records of former machines.
	formersFormat = 2
	// maxFormers limits those records. Beyond it, the oldest is forgotten.
	maxFormers = 1024
)

// Former is a machine that was removed, or is about to be.
type Former struct {
	ID string `json:"id"`
	// Successor is the id of the machine that replaces it. If nobody has said so, that is the next one with its Name.
	Successor string `json:"successor,omitempty"`
	Name      string `json:"name,omitempty"`
}

// Formers returns the recorded former machines, oldest first. Only voters hold them. The result is read-only.
func (v *View) Formers() []Former { return v.data.Formers }

// AddFormer records a former machine, in place of an earlier record with its id.
type AddFormer struct {
	Former Former `json:"former"`
}

func (c AddFormer) apply(tx *transaction) *refusal {
	former := c.Former
	formers := append(without(tx.data.Formers, func(old Former) bool { return old.ID == former.ID }), former)
	tx.data.Formers = formers[max(len(formers)-maxFormers, 0):]
	tx.result.Changed |= ChangedOther
	return cmp.Or(checkID(former.ID), checkID(cmp.Or(former.Successor, former.ID)),
		checkText("name", former.Name, MaxName))
}

// Successors returns the id of the member that now stands in the place of each former machine, by the former id.
// If alder has replaced birch, and cedar has replaced alder, cedar is the successor of both.
// formers must be sorted oldest first.
func (v *View) Successors(formers []Former) map[string]string {
	successors := map[string]string{}
	byName := map[string]string{} // the successor of the next former machine with each name
	for _, former := range slices.Backward(formers) {
		if v.members.get(former.ID) != nil {
			continue
		}

		var successor string
		switch {
		case v.members.get(former.Successor) != nil:
			successor = former.Successor
		case former.Successor != "":
			successor = successors[former.Successor]
		case former.Name == "":
		case byName[former.Name] != "":
			successor = byName[former.Name]
		case !v.IsSharedName(former.Name):
			for m := range v.Named(former.Name) {
				successor = m.ID
			}
		}
		if successor != "" {
			successors[former.ID] = successor
			byName[former.Name] = successor
		}
	}
	return successors
}
