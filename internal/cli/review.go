package cli

import (
	"cmp"
	"fmt"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/signed"
)

// fileReview compares a folder with earlier pushes, before it is signed.
type fileReview struct {
	fleet *fleet
	files []signed.File    // of the folder
	known map[int][]string // the results of differing, by the number of the push
}

// reviewFiles says which of a folder's files differ from each push that it replaces. It objects to those that repeat
// what a rollback has taken away: a rollback does not change the folder, so the bad files are usually still there.
func (f *fleet) reviewFiles(p proposal, files []signed.File) (changes, objections []string) {
	review := fileReview{fleet: f, files: files, known: map[int][]string{}}

	var changed []string
	for _, push := range f.pushes() {
		replaced := p.replaces(push)
		if replaced == 0 || push.Archive == p.archive {
			continue
		}
		if names, ok := review.differing(push); ok {
			changed = append(changed, names...)
			changes = append(changes, fmt.Sprintf("Files that differ from %s, on %s: %s",
				describePush(push), count(replaced, "machine"), cmp.Or(list(names), "none")))
		}
	}
	slices.Sort(changed)
	changed = slices.Compact(changed)

	for _, push := range f.pushes() {
		if repeated := review.rolledBackBy(push, changed); len(repeated) > 0 {
			objections = append(objections,
				fmt.Sprintf("This repeats a change to %s that #%d has rolled back.", list(repeated), push.Number))
		}
	}
	return changes, objections
}

// rolledBackBy returns those of the names that a rollback has changed, and that the folder has as they were before it.
// It returns nothing for another kind of push, and for a rollback that is no machine's target any more.
func (r fileReview) rolledBackBy(rollback api.Pushed, names []string) []string {
	if rollback.Restores == 0 || len(names) == 0 {
		return nil
	}

	for _, bad := range r.fleet.pushes() {
		if !slices.Contains(rollback.Before, bad.Number) || bad.Number <= rollback.Restores {
			continue
		}
		unlikeGood, _ := r.differing(rollback)
		unlikeBad, ok := r.differing(bad)
		repeated := filter(names, func(name string) bool { return has(unlikeGood, name) && !has(unlikeBad, name) })
		if ok && len(repeated) > 0 {
			return repeated
		}
	}
	return nil
}

// differing returns the sorted names of the files that the folder adds to a push, changes or removes.
// If it cannot tell, it says so and returns false. A push must stay possible if the leader has lost a bundle.
func (r fileReview) differing(push api.Pushed) (names []string, ok bool) {
	if names, ok = r.known[push.Number]; ok {
		return names, true
	}
	theirs, err := r.fleet.app.filesOf(push)
	if err != nil {
		r.fleet.app.note("cannot compare the folder with #%d: %s", push.Number, api.FailureOf(err).Reason)
		return nil, false
	}

	preview := compareFiles(theirs, r.files)
	names = withoutFullFolders(slices.Concat(preview.Added, preview.Changed, preview.Removed))
	slices.Sort(names)
	r.known[push.Number] = names
	return names, true
}

func has(sorted []string, name string) bool {
	_, found := slices.BinarySearch(sorted, name)
	return found
}
