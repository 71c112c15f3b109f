package inventory

// This file splits a plan into batches that each fit into one command of the fleet's state.
// A machine's row and its labels are always in the same batch.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/terms"
	"pace-node/internal/format/wire"
)

const (
	// batchBytes leaves room in a command for its other fields.
	batchBytes = fleet.MaxCommand - (2 << 10)
	// groupBytes limits the rows of a group. That leaves room for its signed change, which JSON's escapes make larger,
	// and for the two copies of its ids.
	groupBytes = 22 << 10
	// groupWordBytes limits the ids and names of a group. That leaves room in a signed change for labels and signature.
	groupWordBytes = terms.MaxSignedLabels - (5 << 10)
)

// Group is machines with the same change of labels, which one signature covers.
type Group struct {
	Edits  []*Edit
	Labels fleet.LabelEdit // has no keys if only values change
	// Request is the signed form of Labels. The caller sets it.
	Request *api.LabelRequest
}

// Groups returns the edits in the order in which their machines get a change.
// Otherwise a voter, or a machine of a later stage, could become the canary before the others have their rows.
func (p *Plan) Groups() (groups []Group) {
	type kind struct {
		turn   int
		labels string
	}
	byKind := map[kind][]*Edit{}
	for i := range p.Edits {
		edit := &p.Edits[i]
		k := kind{edit.Machine.Turn, fmt.Sprintf("%q %q", edit.Labels.Assign, edit.Labels.Remove)}
		byKind[k] = append(byKind[k], edit)
	}

	for _, k := range slices.SortedFunc(maps.Keys(byKind), func(a, b kind) int {
		return cmp.Or(cmp.Compare(a.turn, b.turn), cmp.Compare(a.labels, b.labels))
	}) {
		groups = append(groups, split(byKind[k])...)
	}
	return groups
}

// split makes groups of edits that have the same change of labels.
func split(edits []*Edit) (groups []Group) {
	var rows, words int // bytes of the last group
	for _, edit := range edits {
		rowSize := edit.size()
		wordSize := 2*len(edit.Machine.ID) + len(edit.Machine.Name) + len(`"","",`)
		rows += rowSize
		words += wordSize

		isFull := len(groups) == 0 || len(groups[len(groups)-1].Edits) == fleet.MaxLabeled
		if isFull || rows > groupBytes || words > groupWordBytes {
			groups = append(groups, Group{Labels: edit.Labels})
			rows, words = rowSize, wordSize
		}
		group := &groups[len(groups)-1]
		group.Edits = append(group.Edits, edit)
		group.Labels.Machines = append(group.Labels.Machines, edit.Machine.ID)
	}
	return groups
}

// size returns the bytes of the edit's row in a command.
func (e Edit) size() int { return len(e.Machine.ID) + len(`"":,`) + SizeOf(e.Line.Row) }

// SizeOf returns the bytes of a value in a command.
func SizeOf(value any) int {
	encoded, _ := wire.EncodeDocument(value) // It cannot fail for texts and maps.
	return len(encoded)
}

// Batches returns the requests for a plan, without their Seen and Command. groups is the result of Groups.
// The names come first, so that a listed machine waits for its row even if the command is interrupted.
func (p *Plan) Batches(groups []Group) []api.RowsRequest {
	batches := []api.RowsRequest{{Part: fleet.MoreRows}}
	used := 0
	withRoomFor := func(size int) *api.RowsRequest {
		if used += size; used > batchBytes {
			batches = append(batches, api.RowsRequest{Part: fleet.MoreRows})
			used = size
		}
		return &batches[len(batches)-1]
	}

	for _, name := range p.DropNames {
		batch := withRoomFor(SizeOf(name) + len(","))
		batch.DropNames = append(batch.DropNames, name)
	}
	for _, name := range p.AddNames {
		batch := withRoomFor(SizeOf(name) + len(","))
		batch.AddNames = append(batch.AddNames, name)
	}

	for _, group := range groups {
		size := 0
		for _, edit := range group.Edits {
			size += edit.size()
		}
		if group.Request != nil {
			const fields = 256 // the other fields of a fleet.Label
			size += SizeOf(group.Request.Signed) + 2*SizeOf(group.Labels) + fields
		}

		batch := withRoomFor(size)
		if group.Request != nil {
			batch.Labels = append(batch.Labels, *group.Request)
		}
		if batch.Rows == nil {
			batch.Rows = map[string]fleet.Row{}
		}
		for _, edit := range group.Edits {
			batch.Rows[edit.Machine.ID] = edit.Line.Row
		}
	}

	batches[len(batches)-1].Part = fleet.LastRows
	return batches
}
