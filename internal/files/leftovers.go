package files

import (
	"fmt"
	"maps"
	"slices"

	"pace-node/internal/files/ledger"
)

// leftoverAdvice says how a leftover stops being drift.
const leftoverAdvice = `to delete it, list it with "absent: true"; to keep it, push it once with "keep: true"`

// skippedNote describes a path of ledger.Ledger.Skipped, and says how it stops being drift.
const skippedNote = `it was taken back without its command, so its service may still run; ` +
	`list it once, as with "absent: true" and a "then" that stops the service`

// Leftovers returns the paths of the files that have stayed without an entry. They are sorted, and may be gone by now.
func (p *Placer) Leftovers() []string { return slices.Sorted(maps.Keys(p.ledger.Leftovers)) }

// Skipped returns the paths that were taken back without their command, and that no entry has listed since.
func (p *Placer) Skipped() []string { return p.ledger.SkippedPaths() }

// findLeftovers is Leftovers, but forgets those that somebody has deleted. Call it after decidePlace.
// It leaves out a file that is listed by another path, as /lib/shop.service is by /usr/lib/shop.service.
func (w *work) findLeftovers() (paths []string) {
	for _, path := range w.Leftovers() {
		found, err := w.Tree.Look(w.ctx, path, ledger.Seen{}, 0)
		isRootsFolder := found.Kind == ledger.Other && !found.Shared // A user could be hiding her file.
		if err == nil && (found.Kind == ledger.Nothing || isRootsFolder) {
			delete(w.ledger.Leftovers, path)
			delete(w.ledger.Stranded, path)
		} else if listed := w.routes.listedAs(found.Route); listed == "" || listed == path {
			paths = append(paths, path)
		}
	}
	return paths
}

// reportLeftovers adds the leftovers to the outcome and the output.
func (w *work) reportLeftovers() {
	w.outcome.Leftovers = w.findLeftovers()
	for _, path := range w.outcome.Leftovers {
		fmt.Fprintf(w.out, "%s stays without an entry, which is drift; %s\n", path, leftoverAdvice)
		if w.hasLeft[path] {
			w.outcome.NewLeftovers = append(w.outcome.NewLeftovers, path)
		}
	}
	for _, path := range w.ledger.SkippedPaths() {
		w.outcome.Leftovers = append(w.outcome.Leftovers, path)
		fmt.Fprintf(w.out, "%s is drift: %s\n", path, skippedNote)
	}
}

// Drift is how a machine differs from its target.
type Drift struct {
	Paths        []string
	IsRepairable bool // not all of the paths are leftovers, so another attempt may change one
}

// Drift returns the paths that hold a file which should have gone. They are sorted.
func (o Outcome) Drift() Drift {
	return Drift{Paths: sortedOnce(slices.Concat(o.Obstructed, o.Leftovers)), IsRepairable: len(o.Obstructed) > 0}
}

func sortedOnce(paths []string) []string { return slices.Compact(slices.Sorted(slices.Values(paths))) }

func setOf(paths []string) map[string]bool {
	set := make(map[string]bool, len(paths))
	for _, path := range paths {
		set[path] = true
	}
	return set
}
