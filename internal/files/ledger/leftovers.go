package ledger

// A leftover is a file that stays after its entry has gone, although that entry had no "keep". It may still give
// somebody access. So it is drift until it is deleted, or until an entry for it has had "keep" or "absent".
//
// A path is drift too if its file has gone, but the machine may no longer run its command. Its service may still run.

import (
	"maps"
	"slices"
)

// whyStranded explains a leftover of Pass.HasRejoined.
const whyStranded = "the machine has joined again with other labels or another id"

// Stranded is what the ledger has known about a leftover of Pass.HasRejoined. Once the machine has its labels again,
// that file must not become its own original, or no later change could take it back.
type Stranded struct {
	Content  Content  `json:"content"`
	Original Original `json:"original"`
}

// whyLeftover returns why the path has a leftover after a step that takes it off the list, or "".
// after is what the path holds then.
func whyLeftover(r Record, step Step, after Content) string {
	switch {
	case r.keeps() || (after.Kind != File && after.Kind != Link):
		return ""
	case step.Action == Leave && !r.wasOnlyAbsent():
		return step.Why
	case r.Original.IsLeftover && after == r.Original.content():
		return "an earlier entry has left it"
	}
	return ""
}

// wasOnlyAbsent reports whether no entry has put anything at the path. So a file there is no edit of ours.
func (r Record) wasOnlyAbsent() bool {
	return !slices.ContainsFunc(r.Placements(), func(p Placement) bool { return p.Kind != Nothing })
}

// Note records a step that has been carried out.
func (l *Ledger) Note(path string, step Step) {
	if step.Record.State != "" {
		l.Records[path] = step.Record
	}
	if step.Grant != nil {
		l.Grants[path] = *step.Grant
	}

	if step.Changes() {
		delete(l.FormerTraces, path)
	}

	if step.Strands && step.WhyLeftover != "" {
		l.Stranded[path] = Stranded{Content: step.Record.Good.Content, Original: step.Record.Original}
	}
	if step.WhyLeftover != "" {
		l.Leftovers[path] = step.WhyLeftover
	} else if step.Changes() || step.Record.isPlaced() {
		delete(l.Leftovers, path)
	}
}

// reclaim returns the record of a path that has succeeded, with the original from before its file was stranded.
// If somebody has edited that file meanwhile, the edit stays the original.
func (l *Ledger) reclaim(path string, r Record) Record {
	stranded, isStranded := l.Stranded[path]
	if isStranded && r.Original.IsLeftover && r.Original.content() == stranded.Content {
		r.Original = stranded.Original
	}
	delete(l.Stranded, path)
	return r
}

// NoteSkipped records that the machine may not run a command that is due for these paths.
// It returns the paths that have left the list. For the others, their entries say what must run.
func (l *Ledger) NoteSkipped(paths []string) (unlisted []string) {
	for _, path := range paths {
		if !l.Records[path].isPlaced() {
			l.Skipped[path] = true
			unlisted = append(unlisted, path)
		}
	}
	return slices.Sorted(slices.Values(unlisted))
}

// SkippedPaths returns the paths of Skipped that no entry lists. They are sorted.
func (l *Ledger) SkippedPaths() []string {
	isListed := func(path string) bool { return l.Records[path].isPlaced() }
	return slices.DeleteFunc(slices.Sorted(maps.Keys(l.Skipped)), isListed)
}
