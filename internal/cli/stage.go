package cli

// A stage limits a push to some machines. "push --only" opens it, and "rollout extend" widens it.

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	fleetstate "pace-node/internal/fleet"
	"pace-node/internal/selector"
)

func (a *app) extendCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "extend MACHINES",
		Short: "Roll a staged push out to more machines",
		Long: "Add machines to a push that was limited with --only, and wait for the result.\n" +
			"They have canaries of their own. With --all, the rollout finishes. The exit status is that of push.\n" +
			"Without --push, it extends the newest push, whoever made it.\n\n" +
			"MACHINES are names, ids or LABEL=VALUE. Names add up, and labels narrow each other down.",
		Example:           "  pacectl rollout extend site=berlin\n  pacectl rollout extend --all --push=42",
		Annotations:       handlesVia, // The watcher must outlive a reboot of the voter.
		Args:              checkSelector,
		ValidArgsFunction: a.completeMachine,
	}
	cmd.Flags().Bool("all", false, "select every machine")
	push := cmd.Flags().Int("push", 0, "refuse unless the newest push has this `NUMBER`")

	cmd.RunE = func(cmd *cobra.Command, words []string) error {
		if cmd.Flags().Changed("push") && *push < 1 {
			return usageError(historyHint, "%d is not the number of a push", *push)
		}
		return a.extend(words, *push)
	}
	return cmd
}

// extend adds a stage. No words mean all machines. The push number 0 means the newest push.
func (a *app) extend(words []string, push int) error {
	f, err := a.fleetOnVoter()
	if err != nil {
		return err
	}
	if push != 0 && push != f.newestPush() {
		return refusal("replaced", historyHint, "nothing was extended, because #%d is not the newest push", push)
	}

	// The serial ties the request to that push. The commit fails if another push has come in between.
	request := api.ExtendRequest{Stage: fleetstate.Stage{selector.AllWord}}
	if f.Rollout != nil {
		request.Serial = f.Rollout.Serial
	}
	if len(words) > 0 {
		if request.Stage, err = a.resolveStage(f, words); err != nil {
			return err
		}
	}

	if _, err := call(a, api.Extend, request); err != nil {
		return err
	}
	return a.watchRollout(nil, request.Serial)
}

// resolveStage turns a typed selector into what the leader stores: labels stay, and names become ids.
func (a *app) resolveStage(f *fleet, words []string) (stage fleetstate.Stage, err error) {
	for _, word := range words {
		switch selector.KindOf(word) {
		case selector.State:
			return nil, usageError("Use names or labels.", "a state such as %q cannot select a stage", word)
		case selector.Name:
			m, err := f.find(word)
			if err != nil {
				return nil, err
			}
			if err := checkSelectableID(m.ID); err != nil {
				return nil, err
			}
			word = m.ID
		case selector.Label, selector.All:
		}
		stage = append(stage, word)
	}

	_, err = a.selectIn(f, stage)
	return stage, err
}

// chooseStage returns the first stage of a push, given the words of --only. Without any, the push is for all machines.
// It then needs confirmation while a stage is open, because the operator may just have forgotten --only.
func (a *app) chooseStage(f *fleet, only []string, yes bool) (fleetstate.Stage, error) {
	if len(only) > 0 {
		return a.resolveStage(f, only)
	}
	if f.stage() == nil {
		return nil, nil
	}
	return nil, a.confirm(yes, "yes",
		"The newest push is only for "+f.describeSelectors()+".",
		"This push has no --only, so it replaces that one and goes to all machines.")
}

// stage returns the open stage, or nil.
func (f *fleet) stage() *api.Stage {
	if f.Rollout == nil {
		return nil
	}
	return f.Rollout.Stage
}

// newestPush returns the number of the newest push, or 0 if there is none.
func (f *fleet) newestPush() int {
	if pushes := f.pushes(); len(pushes) > 0 {
		return pushes[0].Number
	}
	return 0
}

// targets returns the members that the newest push is meant for.
func (f *fleet) targets() []member {
	return filter(f.Members, func(m member) bool { return !m.OutsideStage })
}

// describeSelectors names the machines of the open stage: "env=staging and birch".
func (f *fleet) describeSelectors() string {
	nameOf := func(word string) string {
		if at := slices.IndexFunc(f.Members, func(m member) bool { return m.ID == word }); at >= 0 {
			return f.name(f.Members[at])
		}
		return word
	}
	describe := func(stage fleetstate.Stage) string { return strings.Join(each(stage, nameOf), " ") }
	return strings.Join(each(f.stage().Selectors, describe), " and ")
}

// describeOutside says what the machines outside the open stage have, and how to go on.
func (a *app) describeOutside(f *fleet) string {
	stage := f.stage()
	next := f.onVoter(a, "To go on", fmt.Sprintf("pacectl rollout extend --all --push=%d", f.newestPush()))
	outside := api.Plural(stage.Outside, "machine is", "machines are") + " outside the stage"

	// These may not have the last finished push. For example, they still run an earlier stage's bundle.
	troubled := filter(f.needingAttention(), func(m member) bool { return m.OutsideStage })
	if len(troubled) > 0 {
		return fmt.Sprintf("%s, and %s attention: %s. %s",
			outside, api.Plural(len(troubled), "needs", "need"), list(each(troubled, f.name)), next)
	}
	if stage.Kept == 0 {
		return outside + ". " + next
	}
	return fmt.Sprintf("%s #%d. %s", api.Plural(stage.Outside, "machine keeps", "machines keep"), stage.Kept, next)
}
