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

// reviewFiles says which of a folder's files differ from each push that it replaces.
// It objects to those that would undo a hotfix or a rollback.
func (f *fleet) reviewFiles(p proposal, files []signed.File) (changes, objections []string) {
	review := fileReview{fleet: f, files: files, known: map[int][]string{}}

	var changed []string
	for _, push := range f.pushes() {
		replaced := p.replaces(push)
		if replaced == 0 || push.Archive == p.archive {
			continue
		}
		names, ok := review.differing(push)
		if !ok {
			continue
		}
		changed = append(changed, names...)
		changes = append(changes, fmt.Sprintf("Files that differ from %s, on %s: %s",
			describePush(push), count(replaced, "machine"), cmp.Or(list(names), "none")))

		if older := review.asIn(f.beforeHotfix(push, p), names); len(older) > 0 {
			objections = append(objections, fmt.Sprintf("Your folder has %s as before %s, so this undoes that change.",
				list(older), describePush(push)))
		}
	}
	slices.Sort(changed)

	// A rollback does not change the folder, so the bad files are usually still there.
	for _, push := range f.pushes() {
		bad := f.rolledBackBy(push)
		if len(bad) == 0 || len(changed) == 0 {
			continue
		}
		names, _ := review.differing(push)
		names = filter(names, func(name string) bool { return has(changed, name) })
		if repeated := review.asIn(bad, names); len(repeated) > 0 {
			objections = append(objections,
				fmt.Sprintf("This repeats a change to %s that #%d has rolled back.", list(repeated), push.Number))
		}
	}
	return changes, objections
}

// beforeHotfix returns the pushes whose files are older than those of a push with --only: what its machines had
// before, and what other machines still have. It returns nothing if git can tell better, as lackedPush does.
func (f *fleet) beforeHotfix(hotfix api.Pushed, p proposal) []api.Pushed {
	gitDecides := p.inGit && hotfix.Commit != "" && !hotfix.Uncommitted
	if len(hotfix.Only) == 0 || hotfix.Outcome == api.PushStopped || gitDecides {
		return nil
	}

	first := hotfix.Number // the first push of its files
	for _, push := range f.pushes() {
		if push.Archive == hotfix.Archive {
			first = min(first, push.Number)
		}
	}
	return filter(f.pushes(), func(push api.Pushed) bool {
		return push.Number < first && (push.Targets > 0 || slices.Contains(hotfix.Before, push.Number))
	})
}

// rolledBackBy returns the pushes that a rollback has taken from its machines.
// It returns nothing for another kind of push, and for a rollback that is no online machine's target.
func (f *fleet) rolledBackBy(rollback api.Pushed) []api.Pushed {
	return filter(f.pushes(), func(push api.Pushed) bool {
		isLater := rollback.Restores != 0 && push.Number > rollback.Restores
		return isLater && slices.Contains(rollback.Before, push.Number)
	})
}

// asIn returns those of the names that the folder has, or lacks, exactly as one of the pushes does.
func (r fileReview) asIn(pushes []api.Pushed, names []string) []string {
	for _, push := range pushes {
		unlike, ok := r.differing(push)
		if same := filter(names, func(name string) bool { return !has(unlike, name) }); ok && len(same) > 0 {
			return same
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
