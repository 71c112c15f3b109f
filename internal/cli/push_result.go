package cli

import (
	"cmp"
	"fmt"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/cli/await"
	"pace-node/internal/cli/review"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
	"pace-node/internal/planner"
	"pace-node/internal/util/slicesx"
)

// This file waits for a push or a rollback, and suggests what to do next.

// awaitPush waits until a push or rollback has rolled out, and prints the result. before is the fleet's status from
// before the push. question names the push.
func awaitPush(s *session.Session, before *session.Fleet, p review.Proposal, question planner.Question) error {
	headline := func(verdict *api.Verdict, reach string) []string {
		lines := []string{cmp.Or(verdict.Change, "The push") + " is on " + reach + "."}
		if verdict.Result() == planner.Success {
			if mayGoToAll(s, p) {
				lines[0] += " To roll it out to all, push the same files without --only."
			}
		}
		if verdict.Counts[planner.OutcomeUnchanged] > 0 {
			lines = append(lines, "No script ran on "+await.NamesWith(verdict, planner.OutcomeUnchanged)+
				", where the files are the same. To run the scripts anyway: pacectl apply "+
				before.DescribeSelector(p.Only))
		}
		return lines
	}

	c := await.Change{Question: question, Headline: headline, Undo: undoCommand(before, p)}
	if c.Undo == "" {
		proposed := api.Pushed{Archive: p.Archive, Only: p.Only}
		proposed.Restores = p.Restores
		c.Causes = func() []string { return likelyCauses(before, proposed) }
	}
	return await.Result(s, c)
}

// undoCommand returns the command that gives a proposal's machines back what they have now.
// It returns "" for a rollback, and if they have nothing, or only the proposal's own files.
func undoCommand(f *session.Fleet, p review.Proposal) string {
	had := slicesx.Filter(p.Selected.Pushes, func(c api.PushCount) bool { return c.Push != 0 })
	hasOtherFiles := func(c api.PushCount) bool { return f.Push(c.Push).Archive != p.Archive }
	if p.Restores != 0 || !slices.ContainsFunc(had, hasOtherFiles) {
		return ""
	}

	current := commonPush(f, had)
	mayBeBad := current.Outcome == api.PushStopped || rollbackOf(f, current, p.Only) != 0
	if current.Number == 0 || current.Archive == p.Archive || mayBeBad {
		return "pacectl rollback" // It lists the choices.
	}
	proposedPush := api.Pushed{Only: p.Only} // rollbackCommand reads only the selector of the push to replace.
	return rollbackCommand(f, proposedPush, current)
}

// commonPush returns the push that all of some machines have, or the zero value.
// A machine that is deferred or off counts with its target, if the others have that push, and it has failed nowhere.
func commonPush(f *session.Fleet, had []api.PushCount) api.Pushed {
	for _, candidate := range had {
		push := f.Push(candidate.Push)
		lacksIt := func(c api.PushCount) bool {
			return c.Push != push.Number && (c.Target != push.Number || push.Failed > 0)
		}
		if !slices.ContainsFunc(had, lacksIt) {
			return push
		}
	}
	return api.Pushed{}
}

// mayGoToAll reports whether to suggest, after a push with --only, pushing the same files to the whole fleet.
// Some machine must still lack those files, and there must be no objection. It fetches the fleet's status again.
func mayGoToAll(s *session.Session, p review.Proposal) bool {
	if len(p.Only) == 0 || p.Restores != 0 {
		return false
	}
	f, err := s.Fleet()
	if err != nil {
		return false
	}
	toAll := review.Proposal{Archive: p.Archive, Selected: f.Summary}
	lacking := toAll.Count(func(c api.PushCount) bool { return f.Push(c.Target).Archive != p.Archive })
	return lacking > 0 && len(toAll.Reasons(f)) == 0
}

// likelyCauses says what has changed on the machines of a failed push, since an earlier push of its files worked.
// Say #3 works, #4 fails halfway, and a rollback to #3 fails too. The cause may be what #4 has done to the machine.
// If those files have never worked, the push may select a machine that they are not for.
func likelyCauses(f *session.Fleet, failed api.Pushed) (causes []string) {
	worked := f.Push(failed.Restores)
	between := 0                      // the number of the newest push with other files
	for _, push := range f.Pushes() { // newest first
		if push.Archive != failed.Archive {
			between = cmp.Or(between, push.Number)
		} else if between != 0 && push.Outcome != api.PushStopped {
			worked = f.Push(cmp.Or(worked.Number, push.Number))
			causes = append(causes, fmt.Sprintf("These are the files of #%d, so the cause may be what #%d has left "+
				"behind with its scripts. Clean that up and retry, or push files that clean it up.",
				push.Number, between))
			break
		}
	}
	if worked.Number == 0 {
		return []string{"If the push is not meant for a failed machine, read: " +
			"pacectl help docs/bundles/rollouts.md#take-a-machine-out-of-a-push"}
	}

	if names := review.SecretsSetSince(f, worked, failed.Only); len(names) > 0 {
		cause := fmt.Sprintf("These secrets were set since #%d, and may not fit its files: %s.",
			worked.Number, ui.ListUpTo(names, fleet.MaxSecrets))
		causes = slices.Insert(causes, 0, cause)
	}
	return causes
}
