package cli

// A push is for all machines, or for those that its signed selector selects. This file chooses that selector, and
// finds the reasons why push and rollback ask first. A selector is a list of machine ids and labels, from --only.

import (
	"cmp"
	"fmt"
	"slices"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/api"
	"pace-node/internal/cli/await"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/signing"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
	"pace-node/internal/format/selector"
	"pace-node/internal/rollout/pack"
	"pace-node/internal/schedule/plan"
	"pace-node/internal/util/slicesx"
)

// resolveOnly turns the words of --only into the selector to sign. Labels stay, and names become ids.
func resolveOnly(s *session.Session, words []string) (only fleet.Selector, err error) {
	hasLabel := false
	for _, word := range words {
		switch selector.KindOf(word) {
		case selector.State:
			return nil, ui.UsageError("Use names or labels.", "a state such as %q cannot select a push", word)
		case selector.Fact:
			return nil, session.RefuseFacts(word)
		case selector.Name:
			m, err := s.Find(word)
			if err != nil {
				return nil, err
			}
			if err := session.CheckSelectableID(m.ID); err != nil {
				return nil, err
			}
			only = append(only, m.ID)
		case selector.Label:
			hasLabel = true
			only = append(only, word)
		case selector.All: // "all" adds no word to the selector. It is handled below.
		}
	}

	// An empty selector means all machines. Names add machines, but labels filter them. So "all birch" still means all
	// machines, while "all env=prod" means only the machines with that label.
	selectsAll := slices.Contains(words, selector.AllWord) && !hasLabel
	if len(words) == 0 || selectsAll {
		return nil, nil
	}

	slices.Sort(only) // Compact needs this order, and objectionsTo compares selectors word by word.

	// Fail if the labels match no machine at all. If only some of the labels match none, print a note about them.
	if _, err = s.CountSelected(slicesx.Filter(only, selector.IsFilter)); err == nil {
		s.NoteUnmatched(only, nil)
	}
	return slices.Compact(only), err
}

// proposal is a push or rollback that is not signed yet.
type proposal struct {
	archive  string // the SHA-256 of its files
	only     fleet.Selector
	restores bool        // it is a rollback
	inGit    bool        // its folder is a git checkout
	selected api.Summary // the machines that it is for
}

// proposePush returns the proposal to give an archive to the machines that a selector means.
func proposePush(s *session.Session, archive string, only fleet.Selector) (proposal, error) {
	selected, err := s.Summarize(api.MachineQuery{Filters: only})
	return proposal{archive: archive, only: only, selected: selected}, err
}

// count returns how many of the proposal's machines match. matches is called for each api.PushCount, which stands for
// the machines that have the same push now (Push), and should get the same push (Target).
func (p proposal) count(matches func(api.PushCount) bool) (machines int) {
	for _, c := range slicesx.Filter(p.selected.Pushes, matches) {
		machines += c.Machines
	}
	return machines
}

// replaces returns for how many machines the proposal would replace a push as their target.
func (p proposal) replaces(push api.Pushed) int {
	return p.count(func(c api.PushCount) bool { return c.Target == push.Number })
}

// objectionsTo returns a sentence for each reason to ask that the history alone shows. There are two reasons:
//   - The same files have already failed in an earlier push, or were rolled back on other machines.
//   - The proposal replaces a push that has other files and its own, different selector. For example, a push for all
//     machines would replace a hotfix that was pushed only to birch.
func objectionsTo(f *session.Fleet, p proposal) (lines []string) {
	for _, push := range f.Pushes() {
		replaced := p.replaces(push)
		sameFiles := push.Archive == p.archive
		hasOtherSelector := len(push.Only) > 0 && !slices.Equal(push.Only, p.only)
		overridesOtherSelector := hasOtherSelector && replaced > 0
		// A stolen limited key can roll back anything, so its rollback says nothing about other machines.
		isRollbackElsewhere := push.Restores != 0 && !push.Limited && replaced == 0
		rolledBack := slices.ContainsFunc(push.Before, func(number int) bool {
			return number > push.Restores && f.Push(number).Archive == p.archive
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
func lackedPush(out *ui.Console, f *session.Fleet, p proposal, folder string, packed *pack.Packed) *api.Pushed {
	for _, push := range f.Pushes() {
		// Count the machines that have this push. Also count those that wait for it, unless it has failed or stopped.
		stillRollsOut := push.Failed == 0 && push.Outcome != api.PushStopped
		affected := p.count(func(c api.PushCount) bool {
			return c.Push == push.Number || (stillRollsOut && c.Target == push.Number)
		})
		if affected == 0 || push.Archive == p.archive {
			continue // The proposal undoes nothing of this push.
		}
		if push.Commit == "" || packed.Origin.Commit == "" {
			continue // One of the two does not come from git, so there are no commits to compare.
		}

		switch pack.FindCommit(folder, push.Origin) {
		case pack.LacksCommit:
			return &push
		case pack.CannotTell:
			out.Note("this clone is too shallow to tell whether it has the commit of #%d, %.7s", push.Number,
				push.Commit)
		}
	}
	return nil
}

// explainLacked returns the objection to undoing a push. It returns nothing for nil.
func explainLacked(s *session.Session, f *session.Fleet, lacked *api.Pushed) []string {
	if lacked == nil {
		return nil
	}
	signer := signing.FetchNames(s, f).Show(lacked.Signer, lacked.Author)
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

// explainAbsent returns the objection to pushing a folder that lacks files of its git commit, as in a sparse checkout.
// It returns nothing if no file is absent.
func explainAbsent(packed *pack.Packed) []string {
	if len(packed.Absent) == 0 {
		return nil
	}
	return []string{
		"This push lacks " + ui.Count(len(packed.Absent), "file") + " of its commit: " + ui.List(packed.Absent) + ".",
		"To get all files, run: git sparse-checkout disable. To leave some out on purpose, add --exclude=PATTERN.",
	}
}

// describeRecord returns the track record of the proposal's files: which earlier pushes had the same files, and on how
// many machines they work. It returns "" if the files run nowhere, or have failed somewhere.
func describeRecord(f *session.Fleet, p proposal) string {
	var numbers []string
	machines := 0
	for _, push := range slicesx.Filter(f.Pushes(), func(push api.Pushed) bool { return push.Archive == p.archive }) {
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

// noteUnusedCanary prints a note if --canary names none of the push's machines. That is no error, because the flag may
// come from the folder's pace.yaml, which applies to every push of that folder, whatever its --only.
func noteUnusedCanary(s *session.Session, p proposal, policy fleet.Policy) {
	if policy.Canary == "" || len(p.only) == 0 {
		return
	}
	canaries, err := s.List(api.MachineQuery{Filters: []string{policy.Canary}})
	getsPush := func(m member) bool { return session.Selects(p.only, m) }
	if err == nil && !slices.ContainsFunc(canaries.Members, getsPush) {
		s.UI.Note("the canary is not among this push's machines, so any of them may go first")
	}
}

// noteUnfinished says if the proposal takes over from a push that is still rolling out.
func noteUnfinished(s *session.Session, f *session.Fleet, p proposal) {
	for _, push := range f.Pushes() {
		if p.replaces(push) > 0 && push.Outcome == api.PushRollingOut {
			s.UI.Note("push #%d by %s was still rolling out, and this push replaces it. "+
				"Machines that are applying it finish that first",
				push.Number, signing.FetchNames(s, f).Show(push.Signer, push.Author))
		}
	}
}

// awaitPush waits until a push or rollback has rolled out, and prints the result. before is the fleet's status from
// before the push. serial and key identify the push: they are its signed serial number and the key that signed it.
func awaitPush(s *session.Session, before *session.Fleet, p proposal, serial int64, key ssh.PublicKey) error {
	// headline words the first lines of the result. reach is a phrase such as "3 of 4 machines".
	headline := func(verdict *api.Verdict, reach string) []string {
		lines := []string{cmp.Or(verdict.Change, "The push") + " is on " + reach + "."}
		if verdict.Result() == plan.Success {
			if mayGoToAll(s, p) {
				lines[0] += " To roll it out to all, push the same files without --only."
			}
		}
		if verdict.Counts[plan.OutcomeUnchanged] > 0 {
			lines = append(lines, "No script ran on "+await.NamesWith(verdict, plan.OutcomeUnchanged)+
				", where the files are the same. To run the scripts anyway: pacectl apply "+
				before.DescribeSelector(p.only))
		}
		return lines
	}

	question := plan.Question{Push: serial, Signer: ssh.FingerprintSHA256(key)}
	c := await.Change{Question: question, Headline: headline, Undo: undoCommand(before, p)}
	if p.restores || c.Undo == "" {
		c.Cause = blameLeftovers(before, p.archive)
	}
	return await.Result(s, c)
}

// undoCommand returns the command that gives a proposal's machines back what they have now.
// It returns "" if they have nothing, or only the proposal's own files.
func undoCommand(f *session.Fleet, p proposal) string {
	had := slicesx.Filter(p.selected.Pushes, func(c api.PushCount) bool { return c.Push != 0 })
	hasOtherFiles := func(c api.PushCount) bool { return f.Push(c.Push).Archive != p.archive }
	if !slices.ContainsFunc(had, hasOtherFiles) {
		return ""
	}

	current := f.Push(had[0].Push)
	haveDifferentPushes := slices.ContainsFunc(had, func(c api.PushCount) bool { return c.Push != current.Number })
	if current.Number == 0 || haveDifferentPushes {
		return "pacectl rollback" // It lists the choices.
	}
	proposedPush := api.Pushed{Only: p.only} // rollbackCommand reads only the selector of the push to replace.
	return rollbackCommand(f, proposedPush, current)
}

// mayGoToAll reports whether to suggest, after a push with --only, pushing the same files to the whole fleet.
// Some machine must still lack those files, and objectionsTo must find nothing. It fetches the fleet's status again.
func mayGoToAll(s *session.Session, p proposal) bool {
	if len(p.only) == 0 || p.restores {
		return false
	}
	f, err := s.Fleet()
	if err != nil {
		return false
	}
	toAll := proposal{archive: p.archive, selected: f.Summary}
	lacking := toAll.count(func(c api.PushCount) bool { return f.Push(c.Target).Archive != p.archive })
	return lacking > 0 && len(objectionsTo(f, toAll)) == 0
}
