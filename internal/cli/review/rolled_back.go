package review

// A rollback does not change the folder. So for each file that it took back, the folder needs a proof from the time
// after the bad push. See builds_on.go.

import (
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/util/slicesx"
)

// rollbacks returns the rollbacks on the machines of the running push, newest first.
func (c comparison) rollbacks() (rollbacks []api.Pushed) {
	if c.push.Restores != 0 {
		rollbacks = append(rollbacks, c.push)
	}
	// A stolen limited key can roll back anything, so its rollback counts only while it runs.
	return append(rollbacks, slicesx.Filter(c.earlier(), func(push api.Pushed) bool {
		return push.Restores != 0 && !push.Limited
	})...)
}

// stillRuns reports whether a rollback is the running push, or later rollbacks have returned to it.
func (c comparison) stillRuns(rollback api.Pushed) bool {
	push := c.push
	for push.Number > rollback.Number && push.Restores < push.Number {
		push = c.fleet.Push(push.Restores)
	}
	return push.Number == rollback.Number
}

// returning returns the names that may still have a change which a rollback took back.
func (c comparison) returning(rollback api.Pushed, names []string) (returning []string) {
	stillRuns := c.stillRuns(rollback)
	undone, knowsAll := c.undoneBy(rollback)
	if stillRuns && len(undone) == 0 && !knowsAll {
		return names
	}

	for _, bad := range undone { // The newest bad push of each file decides.
		takenBack := c.notIn(bad, names)
		if len(takenBack) == 0 {
			continue
		}
		theirs, restored := c.digestsOf(bad), c.digestsOf(rollback)
		takenBack = slicesx.Filter(takenBack, func(name string) bool {
			return theirs == nil || theirs[name] != restored[name]
		})
		names = without(names, takenBack)
		same := slicesx.Filter(takenBack, func(name string) bool {
			return theirs != nil && theirs[name] == c.folder[name]
		})
		edited := without(takenBack, same)

		if !stillRuns {
			same = c.notAgain(bad, rollback, same)
			edited = without(edited, c.notIn(rollback, edited)) // A later change to the file was the repair.
		}
		if c.isRebuilt(bad, rollback) {
			gone := slicesx.Filter(same, func(name string) bool { return c.folder[name] == "" })
			same = without(same, without(gone, c.notMadeAgain(gone)))
			edited = c.notMadeAgain(edited)
		}
		if len(edited) > 0 && (stillRuns || c.hasHad(bad)) {
			returning = append(returning, c.notRestored(bad, rollback, edited)...)
		}
		returning = append(returning, same...)
	}
	slices.Sort(returning)
	return returning
}

// isRebuilt reports whether a pipeline has built its files again after a revert. A build seldom gives the same content
// twice, so the proof is another file of the bad push, which has its restored content.
func (c comparison) isRebuilt(bad, rollback api.Pushed) bool {
	if !c.inGit() || !bad.Uncommitted || c.packed.Origin.Commit == bad.Commit || !c.isFromPipeline(bad) {
		return false
	}
	restored := c.digestsOf(rollback)
	for name, digest := range c.digestsOf(bad) {
		if restored[name] != "" && restored[name] != digest && restored[name] == c.folder[name] {
			return true
		}
	}
	return false
}

// undoneBy returns the pushes that a rollback took back, newest first.
// knowsAll is false if the voters have dropped a push that may be one of them.
func (c comparison) undoneBy(rollback api.Pushed) (undone []api.Pushed, knowsAll bool) {
	between := slicesx.Filter(c.fleet.Pushes(), func(push api.Pushed) bool {
		return push.Number > rollback.Restores && push.Number < rollback.Number
	})
	undone = slicesx.Filter(between, func(push api.Pushed) bool {
		return push.Restores == 0 && push.Archive != rollback.Archive && precedes(push, rollback)
	})
	return undone, len(between) >= rollback.Number-rollback.Restores-1
}

// hasHad reports whether the folder has had a bad push's files, although it may build on a later push too.
func (c comparison) hasHad(bad api.Pushed) bool {
	if !isCommitted(bad) {
		return c.isNoted(bad)
	}
	return isCommitted(c.push) && c.packed.HasAncestor(bad.Commit)
}

// notRestored strikes out each file that has had its running content again since the bad push.
func (c comparison) notRestored(bad, rollback api.Pushed, names []string) []string {
	// A bad commit returns with its branch, whatever the checkout has pushed in between.
	if !c.inGit() || !isCommitted(bad) {
		for _, push := range c.fleet.Pushes() {
			if push.Number > bad.Number && c.isNoted(push) {
				names = c.notIn(push, names)
			}
		}
	}

	// Without either commit, git cannot tell a revert from the commit that first had the running content.
	commits := []string{bad.Commit, rollback.Commit}
	if len(names) == 0 || !slices.ContainsFunc(commits, c.packed.KnowsCommit) {
		return names
	}
	return c.notAmong(c.packed.VersionsSince(commits, names), names)
}

// notAgain is notRestored for a rollback that a push has replaced. Each of the names has its bad content.
func (c comparison) notAgain(bad, rollback api.Pushed, names []string) []string {
	names = c.notRestored(bad, rollback, names)

	// Ask only once: the content may have been pushed again on purpose.
	for _, push := range c.earlier() {
		if push.Number > rollback.Number && len(names) > 0 {
			theirs := c.digestsOf(push)
			names = slicesx.Filter(names, func(name string) bool { return theirs[name] != c.folder[name] })
		}
	}
	return names
}
