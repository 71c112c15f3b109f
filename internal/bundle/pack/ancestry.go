package pack

// This file names the commit that a push is made from, and finds out whether a later checkout builds on that commit.

import (
	"slices"
	"strings"

	"pace-node/internal/fleet"
	"pace-node/internal/util/lazy"
)

// describeCommit returns the checkout's commit. Only changes inside the folder count as uncommitted.
func (r repository) describeCommit() (origin fleet.Origin, err error) {
	if origin.Uncommitted, err = r.hasChanges(); err != nil {
		return origin, err
	}

	// This fails in a repository without commits.
	if line, err := r.git("log", "-1", "--format=%H %s"); err == nil {
		origin.Commit, origin.Message, _ = strings.Cut(strings.TrimSpace(line), " ")
	}

	// Origin.Tree is git's hash of the folder's files. FindCommit assumes that a checkout includes this commit if that
	// hash is in the checkout's history. After a "git revert", that assumption is wrong.
	// Say commit B follows A, and the hotfix C reverts B. C then has the hash of A. A checkout that is still at B has
	// that hash in its history, but lacks the hotfix.
	// So leave Tree empty if the folder had these files before, or if the history cannot tell.
	trees := r.recentTrees()
	if len(trees) == 0 || slices.Contains(trees[1:], trees[0]) {
		return origin, nil
	}
	if r.isShallow() {
		return origin, nil
	}
	origin.Tree = trees[0]
	return origin, nil
}

// recentTrees returns git's hash of the folder after each of its last changes, newest first. It is empty on an error.
func (r repository) recentTrees() []string {
	commits, err := r.git("rev-list", "--topo-order", "--max-count=1000", "HEAD", "--", ".")
	if err != nil {
		return nil
	}

	// For git, "COMMIT:./" names the current folder in that commit.
	folders := strings.ReplaceAll(commits, "\n", ":./\n")
	trees, _ := r.gitWithInput(folders, "cat-file", "--batch-check=%(objectname)")

	// A commit that has deleted the folder gives the line "NAME missing".
	isNoHash := func(tree string) bool { return !fullHash().MatchString(tree) }
	return slices.DeleteFunc(strings.Split(trees, "\n"), isNoHash)
}

// Ancestry says whether a checkout builds on a commit.
type Ancestry uint8

// The answers of FindCommit.
const (
	HasCommit   Ancestry = iota
	LacksCommit          // a push would undo it
	CannotTell           // the clone is shallow
)

// fullHash matches the hash of a commit. The fleet supplies that hash, so validate it before it becomes an argument
// of git.
var fullHash = lazy.Regexp(`^[0-9a-f]{40,64}$`)

// FindCommit reports whether the checkout around folder includes the commit that an earlier push was made from.
// If it does not, pushing the folder would undo changes of that push. Only commits that change the folder matter.
// A commit counts as included if it was rebased or squashed. So does a commit of the operator's own that is on no
// branch any more, as after an amend.
func FindCommit(folder string, pushed fleet.Origin) Ancestry {
	commit := pushed.Commit
	r, ok, _ := checkoutAround(folder) // After an error, LacksCommit is the safe answer.
	if !ok || !fullHash().MatchString(commit) {
		return LacksCommit
	}

	// Try the simple case first. The later commands need more objects, which a partial clone may lack.
	if _, err := r.git("merge-base", "--is-ancestor", commit, "HEAD"); err == nil {
		return HasCommit
	}

	// After a squash, an earlier commit of this checkout has the same files as the push.
	if slices.Contains(r.recentTrees(), pushed.Tree) {
		return HasCommit
	}

	// List the author of each commit that is in the history of the pushed commit, but not in the history of HEAD.
	// --cherry-pick leaves out the commits that HEAD has in a rebased form.
	// This fails if the repository does not know the pushed commit.
	authors, err := r.git("log", "--format=<%ae>", "--cherry-pick", "--right-only", "HEAD..."+commit, "--", ".")

	// If the push's commit is on no branch, the operator has replaced it, for example with "git commit --amend".
	// The operator's own commits then don't count as missing.
	// Remote branches count too, because the operator may have made the commit on another computer.
	ownEmail, _ := r.git("config", "user.email") // It fails if no address is set.
	branch, branchErr := r.git("for-each-ref", "--count=1", "--contains="+commit, "refs/heads", "refs/remotes")
	if branchErr == nil && branch == "" {
		authors = strings.ReplaceAll(authors, "<"+strings.TrimSpace(ownEmail)+">\n", "")
	}
	if err == nil && authors == "" {
		return HasCommit
	}

	if r.isShallow() {
		return CannotTell
	}
	return LacksCommit
}

func (r repository) isShallow() bool {
	answer, _ := r.git("rev-parse", "--is-shallow-repository") // After an error, FindCommit says LacksCommit.
	return strings.TrimSpace(answer) == "true"
}
