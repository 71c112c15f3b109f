package review

// A push must build on what it replaces: the folder must have had the running content of each file that it changes.
// There are two kinds of proof. The folder's note lists its pushes, and git has its commits.
// This file starts with all changed files, and strikes out those with a proof. lackedPush compares whole commits.

import (
	"fmt"
	"maps"
	"path"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/bundle/pack"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/signing"
	"pace-node/internal/cli/ui"
	"pace-node/internal/util/lazy"
	"pace-node/internal/util/slicesx"
)

// Noted returns how a folder's note names a push.
func Noted(push api.Pushed) pack.NotedPush {
	return pack.NotedPush{Serial: push.At, Archive: push.Archive}
}

// comparison compares the folder with one running push.
type comparison struct {
	*Folder
	push            api.Pushed
	running, folder digests
	changes         difference // from running to folder
}

func (r *Folder) undoesPush() (reasons []string) {
	folder := r.digestsOf(api.Pushed{Archive: r.proposal.Archive})
	for _, push := range r.replaced() {
		if !r.inGit() && r.isNoted(push) { // the usual case, which needs no request
			continue
		}
		changes, isKnown := r.differenceFrom(push, r.files)
		if !isKnown {
			continue
		}
		c := comparison{Folder: r, push: push, running: r.digestsOf(push), folder: folder, changes: changes}
		undo := func(undone api.Pushed, unless string, names []string) string {
			return fmt.Sprintf("This undoes %s, unless you have %s: it %s.",
				session.DescribePush(undone), unless, changes.only(names).describe("adds", ui.FewNames))
		}

		names := changes.files()
		for _, rollback := range c.rollbacks() {
			if returning := c.returning(rollback, names); len(returning) > 0 {
				reasons = append(reasons, undo(rollback, "repaired what it took back", returning),
					"A rollback does not change your folder. Take the change back there too, in git with git revert.")
				names = without(names, returning)
			}
		}
		if names = c.neverHad(names); len(names) > 0 {
			reasons = append(reasons, undo(push, "merged it by hand", names), c.advice())
		}
	}
	if len(reasons) > 0 && r.packed.IsShallow() {
		reasons = append(reasons,
			"This clone is shallow, so it may hide a revert or a merge. To get its history, run: git fetch --unshallow")
	}
	return reasons
}

func (c comparison) advice() string {
	source := c.source()
	signer := signing.FetchNames(c.fleet.Session, c.fleet).Show(source.Signer, source.Author)
	if source.Uncommitted {
		return fmt.Sprintf("#%d has uncommitted changes by %s. To keep them, merge them first.", source.Number, signer)
	}
	return fmt.Sprintf("#%d by %s has files that this folder has not had. To keep them, merge them first.",
		source.Number, signer)
}

// replaced returns the pushes of other files that the proposal's machines would run without it, newest first.
func (r *Folder) replaced() []api.Pushed {
	pushes := r.fleet.Pushes()
	return slicesx.Filter(pushes, func(push api.Pushed) bool {
		// A push that has failed wherever it was tried has nothing to lose. But a rollback still marks bad files.
		isTarget := r.proposal.Replaces(push) > 0 &&
			(stillRollsOut(push) || push.Machines > 0 || push.Restores != 0)

		// If a target has failed, its machines still run an earlier push. But a machine that is off can keep a push
		// for months, after a newer one has replaced it on the others.
		stillRuns := r.proposal.Count(func(c api.PushCount) bool { return r.baseline(c) == push.Number }) > 0
		isOutdated := slices.ContainsFunc(pushes, func(newer api.Pushed) bool {
			hasWorked := newer.Machines > 0 && stillRollsOut(newer)
			return newer.Number > push.Number && hasWorked && isWithin(push.Only, newer.Only)
		})
		return push.Archive != r.proposal.Archive && (isTarget || (stillRuns && !isOutdated))
	})
}

// source returns the push that has brought the running files. After a rollback, that is an earlier push.
func (c comparison) source() api.Pushed {
	source := c.push
	for source.Restores < source.Number && c.fleet.Push(source.Restores).Number != 0 {
		source = c.fleet.Push(source.Restores)
	}
	return source
}

// earlier returns the pushes before the running one that certainly were for some of its machines, newest first.
func (c comparison) earlier() []api.Pushed {
	return slicesx.Filter(c.fleet.Pushes(), func(push api.Pushed) bool { return precedes(push, c.push) })
}

func precedes(push, later api.Pushed) bool {
	sharesMachines := isWithin(push.Only, later.Only) || isWithin(later.Only, push.Only)
	return push.Number < later.Number && (sharesMachines || slices.Contains(later.Before, push.Number))
}

func (r *Folder) inGit() bool { return r.packed.Origin.Commit != "" }

func isCommitted(push api.Pushed) bool { return push.Commit != "" && !push.Uncommitted }

func (r *Folder) isNoted(push api.Pushed) bool { return slices.Contains(r.note, Noted(push)) }

// isOwn reports whether the operator has pushed these files herself.
// It needs both the name and the key, because two people can both be root, and a team can share one key.
func (r *Folder) isOwn(push api.Pushed) bool {
	hasSameKey := r.proposal.Signer == "" || push.Signer == r.proposal.Signer
	hasSameName := push.Author == "" || push.Author == r.packed.Origin.Shortened().Author // A name is optional.
	return hasSameKey && hasSameName && push.Restores == 0
}

// isOwnBeforeNote reports whether the operator has made a push while the folder had no note, like CI's fresh folders.
func (r *Folder) isOwnBeforeNote(push api.Pushed) bool {
	return r.isOwn(push) && (len(r.note) == 0 || push.At < r.note[0].Serial)
}

// cameFromHere reports whether the note lists a push. A read-only folder builds on all its author's pushes instead.
func (r *Folder) cameFromHere(push api.Pushed) bool {
	return r.isNoted(push) || (r.isOwn(push) && !r.packed.CanWriteNote())
}

// neverHad returns the names whose running content the folder has never had, as far as its note and git know.
func (c comparison) neverHad(names []string) []string {
	switch {
	case len(names) == 0:
		return nil
	case !c.inGit():
		return c.notPushedFromHere(names)
	case c.push.Commit == "":
		return c.notCommitted(c.notPushedFromHere(names), c.lastCommitted())
	case c.push.Uncommitted:
		return c.notOwnDraft(c.notCommitted(names, c.lastCommitted()))
	case !c.packed.IsShallow() || c.packed.KnowsCommit(c.push.Commit):
		return nil // lackedPush decides.
	}

	// A shallow clone lacks the running commit. But if it reaches back to an earlier push, it has all it builds on.
	for _, push := range c.earlier() {
		if isCommitted(push) && c.packed.HasAncestor(push.Commit) {
			return c.notCommitted(names, push)
		}
	}

	// Otherwise only the files can tell. If a file is as in the operator's last push, it lacks the colleague's change.
	source := c.source()
	for _, push := range c.earlier() {
		if !c.isOwn(source) && c.isOwn(push) && push.Number < source.Number {
			return c.stillAsIn(push, names)
		}
	}
	return nil
}

// stillAsIn returns the names that have the same content in the folder and in a push.
func (c comparison) stillAsIn(push api.Pushed, names []string) []string {
	theirs := c.digestsOf(push)
	return slicesx.Filter(names, func(name string) bool { return theirs != nil && theirs[name] == c.folder[name] })
}

// notPushedFromHere strikes out each file that had its running content in a push from this folder.
// Only its last push before the running one counts, and later ones. Otherwise a return to older files would be lost.
func (c comparison) notPushedFromHere(names []string) []string {
	// Once the fleet gets its pushes from git, a push without a commit cannot be from a checkout.
	trustsAuthor := !c.inGit() || c.lastCommitted().Number == 0
	unproven := names // The same hotfix for other machines does not show that the folder has had it.
	for _, push := range c.fleet.Pushes() {
		if c.isNoted(push) || (trustsAuthor && (c.isOwnBeforeNote(push) || c.cameFromHere(push))) {
			if push.Number <= c.push.Number {
				lost := slices.Concat(c.notIn(push, names), c.beforeOwnHotfix(push, unproven))
				return slices.Compact(slices.Sorted(slices.Values(lost)))
			}
			names = c.notIn(push, names)
			if c.isNoted(push) {
				unproven = c.notIn(push, unproven)
			}
		}
	}

	// Nothing says what the folder has had. But a file that these machines have never had undoes nothing.
	added := slicesx.Filter(names, func(name string) bool { return c.running[name] == "" })
	for _, push := range c.earlier() {
		added = without(added, c.notIn(push, added))
	}
	return without(names, added)
}

// beforeOwnHotfix returns the names that are still as in the last push for more machines than the operator's own push.
// If the note does not list her push, she may have made it from a copy of the folder, as a hotfix with --only.
func (c comparison) beforeOwnHotfix(own api.Pushed, names []string) []string {
	for _, push := range c.earlier() {
		isWider := isWithin(own.Only, push.Only) && !isWithin(push.Only, own.Only)
		if isWider && push.Number < own.Number && !c.isNoted(own) {
			// A pipeline may remove its files again.
			return slicesx.Filter(c.stillAsIn(push, names), func(name string) bool { return c.folder[name] != "" })
		}
	}
	return nil
}

// lastCommitted returns the last push without uncommitted changes before the running one, or the zero value.
// It prefers a push of the same commit.
func (c comparison) lastCommitted() (last api.Pushed) {
	for _, push := range c.fleet.Pushes() {
		if isCommitted(push) && push.Commit == c.push.Commit {
			return push
		}
		if isCommitted(push) && last.Number == 0 && precedes(push, c.source()) {
			last = push
		}
	}
	return last
}

// notCommitted strikes out each file that has had its running content in the push's commit, or in a commit since.
// If git lacks that commit, an earlier push takes its place.
func (c comparison) notCommitted(names []string, earlier api.Pushed) []string {
	if len(names) == 0 {
		return nil
	}
	since := c.push.Commit
	committed := c.packed.VersionsAt(since, names)
	if committed == nil {
		since = earlier.Commit
	}
	if earlier.Number != 0 && earlier.Commit == since { // A push also has the files that git lacks, as of a submodule.
		names = c.notIn(earlier, names)
	}
	names = c.notAmong(committed, names)
	return c.notAmong(c.packed.VersionsSince([]string{since}, names), names)
}

// notOwnDraft strikes out the uncommitted changes that the operator is still working on.
func (c comparison) notOwnDraft(names []string) []string {
	if len(names) == 0 {
		return nil
	}
	source := c.source()
	if c.cameFromHere(source) {
		// She may edit a file again, or take her edit back. But git can also drop an edit on the way to other work.
		head := c.packed.VersionsAt(pack.Head, names)
		stash := c.packed.StashedVersions(names)
		var before pack.Versions
		if c.packed.Origin.Commit != source.Commit {
			before = c.packed.VersionsAt(source.Commit, names)
		}
		return slicesx.Filter(names, func(name string) bool {
			isStashed := head.Has(name, c.folder[name]) && stash.Has(name, c.running[name])
			return before.Has(name, c.folder[name]) || isStashed
		})
	}

	// Another key may have released the pipeline's files unchanged.
	isSameBuild := func(push api.Pushed) bool { return push.Archive == source.Archive && c.isFromPipeline(push) }
	if !slices.ContainsFunc(c.fleet.Pushes(), isSameBuild) {
		return names
	}

	// Without the running commit, a clone cannot tell its files from uncommitted ones. If a build explains why the push
	// had uncommitted changes, the push counts as that commit.
	if c.packed.IsShallow() && !c.packed.KnowsCommit(source.Commit) && c.packed.Origin.Uncommitted {
		files := slicesx.Filter(slices.Collect(maps.Keys(c.running)), isFile)
		if len(c.notMadeAgain(files)) < len(files) {
			return nil
		}
	}
	return c.notMadeAgain(names)
}

// isFromPipeline reports whether a push may come from an earlier job of the pipeline that is pushing now.
func (r *Folder) isFromPipeline(push api.Pushed) bool {
	return r.isOwnBeforeNote(push) || (r.isOwn(push) && push.Limited)
}

// notMadeAgain strikes out the files that are uncommitted here too, because a pipeline builds them in each clone.
func (c comparison) notMadeAgain(names []string) []string {
	head := c.packed.VersionsAt(pack.Head, slices.Concat(names, c.changes.added))
	made := map[string]bool{}
	for _, name := range c.changes.added {
		made[kindOf(name)] = made[kindOf(name)] || head.Has(name, "")
	}
	return slicesx.Filter(names, func(name string) bool {
		return head.Has(name, c.folder[name]) && !(c.folder[name] == "" && made[kindOf(name)])
	})
}

// kindOf returns a file's name without what may be a version, as in app-1.2.deb, app-1.2 or 1.2/app.
func kindOf(name string) string {
	return numbered().ReplaceAllString(path.Dir(name)+"/"+path.Ext(name), "*")
}

var numbered = lazy.Regexp(`[^/]*[0-9][^/]*`)

// notIn returns the names that do not have their running content in a push.
func (c comparison) notIn(push api.Pushed, names []string) []string {
	if len(names) == 0 {
		return nil
	}
	theirs := c.digestsOf(push)
	return slicesx.Filter(names, func(name string) bool { return theirs == nil || theirs[name] != c.running[name] })
}

// notAmong returns the names whose running content is not among the versions.
func (c comparison) notAmong(versions pack.Versions, names []string) []string {
	return slicesx.Filter(names, func(name string) bool { return !versions.Has(name, c.running[name]) })
}

// without returns names without the others. Both are sorted.
func without(names, others []string) []string {
	return slicesx.Filter(names, func(name string) bool {
		_, found := slices.BinarySearch(others, name)
		return !found
	})
}
