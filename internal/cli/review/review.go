// Package review says what a push, a rollback or a label changes, and finds the reasons to ask the operator first.
//
// A Proposal is a push or rollback before it is signed. OfFolder reviews the push of a folder.
// The package changes nothing. What it knows of earlier pushes comes from the leader, and is not verified.
// So it protects against an operator's slip, and not against a hacked voter.
package review

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/pack"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/signing"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/util/slicesx"
)

// Proposal is a push or rollback that is not signed yet.
type Proposal struct {
	Archive  string // the SHA-256 of its files
	Only     fleet.Selector
	Restores bool        // it is a rollback
	InGit    bool        // its folder is a git checkout
	Selected api.Summary // the machines that it is for
}

// Propose returns the proposal to give an archive to the machines that a selector means.
func Propose(s *session.Session, archive string, only fleet.Selector) (Proposal, error) {
	selected, err := s.Summarize(api.MachineQuery{Filters: only})
	return Proposal{Archive: archive, Only: only, Selected: selected}, err
}

// Count returns how many of the proposal's machines match. matches is called for each api.PushCount, which stands for
// the machines that have the same push now (Push), and should get the same push (Target).
func (p Proposal) Count(matches func(api.PushCount) bool) (machines int) {
	for _, c := range slicesx.Filter(p.Selected.Pushes, matches) {
		machines += c.Machines
	}
	return machines
}

// Replaces returns for how many machines the proposal would replace a push as their target.
func (p Proposal) Replaces(push api.Pushed) int {
	return p.Count(func(c api.PushCount) bool { return c.Target == push.Number })
}

// Folder is the review of a folder's push. Each string that its methods return is a line of output.
type Folder struct {
	comparer *comparer
	path     string
	packed   *pack.Packed
}

// OfFolder starts the review of p, which proposes the folder at path.
func OfFolder(f *session.Fleet, p Proposal, path string, packed *pack.Packed) (*Folder, error) {
	c := newComparer(f, p)
	var err error
	c.files, err = signed.List(bytes.NewReader(packed.Archive))
	return &Folder{comparer: c, path: path, packed: packed}, err
}

// Compare returns how the folder differs from a push. For the zero value, all of its files count as added.
func (r *Folder) Compare(push api.Pushed) (*api.PushPreview, error) { return r.comparer.compare(push) }

// Changes says where the same files work already, and which files differ from each push that the folder replaces.
func (r *Folder) Changes() (lines []string) {
	if record := describeRecord(r.comparer.fleet, r.comparer.proposal); record != "" {
		lines = append(lines, record)
	}
	return append(lines, r.comparer.changes()...)
}

// Losses names the listed files that machines lose.
func (r *Folder) Losses() []string {
	return r.comparer.losses(func() (list.List, bool) { return *cmp.Or(r.packed.List, &list.List{}), true })
}

// Objections returns the reasons to ask the operator first. losses is the result of Losses.
// lackedCommit is the commit of an earlier push that the checkout lacks, or "".
func (r *Folder) Objections(losses []string) (lines []string, lackedCommit string) {
	f, p := r.comparer.fleet, r.comparer.proposal
	lines = append(p.Objections(f), r.comparer.objections()...)

	if lacked := lackedPush(f, p, r.path, r.packed); lacked != nil {
		lackedCommit = lacked.Commit
		lines = append(lines, explainLacked(f, lacked)...)
	}
	if absent := r.packed.Absent; len(absent) > 0 { // as in a sparse checkout
		lines = append(lines,
			"This push lacks "+ui.Count(len(absent), "file")+" of its commit: "+ui.List(absent)+".",
			"To get all files, run: git sparse-checkout disable. To leave some out on purpose, add --exclude=PATTERN.")
	}
	if r.packed.List == nil && len(losses) > 0 {
		lines = append(lines, "This folder has no list of files, so machines lose theirs. Is it the right folder?")
	}
	return lines, lackedCommit
}

// Objections returns a sentence for each reason to ask that the history alone shows. There are two reasons:
//   - The same files have already failed in an earlier push, or were rolled back on other machines.
//   - The proposal replaces a push that has other files and its own, different selector. For example, a push for all
//     machines would replace a hotfix that was pushed only to birch.
func (p Proposal) Objections(f *session.Fleet) (lines []string) {
	for _, push := range f.Pushes() {
		replaced := p.Replaces(push)
		sameFiles := push.Archive == p.Archive
		hasOtherSelector := len(push.Only) > 0 && !slices.Equal(push.Only, p.Only)
		overridesOtherSelector := hasOtherSelector && replaced > 0
		// A stolen limited key can roll back anything, so its rollback says nothing about other machines.
		isRollbackElsewhere := push.Restores != 0 && !push.Limited && replaced == 0
		rolledBack := slices.ContainsFunc(push.Before, func(number int) bool {
			return number > push.Restores && f.Push(number).Archive == p.Archive
		})

		switch {
		case sameFiles && push.Failed > 0:
			lines = append(lines, fmt.Sprintf("These are the files of #%d, which has failed or is unhealthy on %s.",
				push.Number, ui.Count(push.Failed, "machine")))
		case !sameFiles && overridesOtherSelector:
			lines = append(lines, fmt.Sprintf("This replaces %s on %s. That push is for %s, and has other files.",
				session.DescribePush(push), ui.Count(replaced, "machine"), f.DescribeSelector(push.Only)))
		case !sameFiles && isRollbackElsewhere && rolledBack:
			lines = append(lines, fmt.Sprintf("#%d has rolled these files back on other machines.", push.Number))
		}
	}
	return lines
}

// lackedPush returns a push that the proposal would undo by mistake, or nil. That is a push which the proposal's
// machines run or are about to run, and whose git commit the checkout in folder lacks.
// For example, a colleague has pushed a new commit, and the operator has not pulled it yet.
func lackedPush(f *session.Fleet, p Proposal, folder string, packed *pack.Packed) *api.Pushed {
	for _, push := range f.Pushes() {
		// Count the machines that have this push. Also count those that wait for it, unless it has failed or stopped.
		stillRollsOut := push.Failed == 0 && push.Outcome != api.PushStopped
		affected := p.Count(func(c api.PushCount) bool {
			return c.Push == push.Number || (stillRollsOut && c.Target == push.Number)
		})
		if affected == 0 || push.Archive == p.Archive {
			continue // The proposal undoes nothing of this push.
		}
		if push.Commit == "" || packed.Origin.Commit == "" {
			continue // One of the two does not come from git, so there are no commits to compare.
		}

		switch pack.FindCommit(folder, push.Origin) {
		case pack.LacksCommit:
			return &push
		case pack.CannotTell:
			f.Session.UI.Note("this clone is too shallow to tell whether it has the commit of #%d, %.7s", push.Number,
				push.Commit)
		}
	}
	return nil
}

// explainLacked returns the objection to undoing a push.
func explainLacked(f *session.Fleet, lacked *api.Pushed) []string {
	signer := signing.FetchNames(f.Session, f).Show(lacked.Signer, lacked.Author)
	where := "runs on " + ui.Count(lacked.Machines, "machine")
	if lacked.Machines == 0 {
		where = "is on its way to " + ui.Count(lacked.Targets, "machine")
	}
	return []string{
		fmt.Sprintf("#%d %s. It is commit %.7s by %s, which your checkout lacks.",
			lacked.Number, where, lacked.Commit, signer),
		"This push would undo that change. To keep it, first merge it, or run: git pull",
	}
}

// describeRecord returns the track record of the proposal's files: which earlier pushes had the same files, and on how
// many machines they work. It returns "" if the files run nowhere, or have failed somewhere.
func describeRecord(f *session.Fleet, p Proposal) string {
	var numbers []string
	machines := 0
	for _, push := range slicesx.Filter(f.Pushes(), func(push api.Pushed) bool { return push.Archive == p.Archive }) {
		if push.Failed > 0 {
			return ""
		}
		if push.Machines > 0 {
			numbers = append(numbers, fmt.Sprint("#", push.Number))
			machines += push.Machines
		}
	}

	switch len(numbers) {
	case 0:
		return ""
	case 1:
		return "These are the files of " + numbers[0] + ", which works on " + ui.Count(machines, "machine") + "."
	}
	return "These are the files of " + ui.List(numbers) + ", which work on " + ui.Count(machines, "machine") + "."
}
