package cli

// This file declares how a command takes a selector. Package session defines selectors, and finds the machines.

import (
	"math"
	"slices"

	"github.com/spf13/cobra"

	"pace-node/internal/cli/ui"
	"pace-node/internal/format/selector"
)

// selectorHelp ends the help of every command that takes machines.
const selectorHelp = "MACHINES are names, ids, LABEL=VALUE, states such as failed, offline or voter, or all.\n" +
	"Names add up. Labels and states narrow each other down, and two values of one kind mean either."

// takesMachines makes a command take a selector: at least one word, or else --all.
// Pass the words to Session.Selected.
// A command with further arguments replaces cmd.Args, and calls checkSelector itself.
func takesMachines(cmd *cobra.Command) {
	cmd.Flags().Bool("all", false, "select every machine")
	cmd.Args = checkSelector
	explainSelector(cmd)
}

// takesMachinesOrThisOne makes a command take a selector, and act on the machine where it runs if it gets none.
func takesMachinesOrThisOne(cmd *cobra.Command) {
	takesMachines(cmd)

	cmd.Args = func(cmd *cobra.Command, words []string) error {
		if all, _ := cmd.Flags().GetBool("all"); all {
			return takes(0, 0)(cmd, words)
		}
		if len(words) == 0 {
			// Only now is it known that no machines are selected. Set the annotations, so that actsOnThisMachine
			// returns true from here on.
			cmd.Annotations = thisMachineOrVia
		}
		return takes(0, math.MaxInt)(cmd, words)
	}
}

func explainSelector(cmd *cobra.Command) {
	if cmd.Long == "" {
		cmd.Long = cmd.Short + "."
	}
	cmd.Long += "\n\n" + selectorHelp
}

// checkSelector requires either words or --all. A forgotten argument must not select all machines.
func checkSelector(cmd *cobra.Command, words []string) error {
	all, _ := cmd.Flags().GetBool("all")
	switch {
	case all:
		return takes(0, 0)(cmd, words) // --all allows no words.
	case len(words) == 0:
		return ui.UsageError("Give names, LABEL=VALUE, a state or --all. Usage: "+cmd.UseLine(),
			"no machine is selected")
	}
	return takes(1, math.MaxInt)(cmd, words)
}

// checkNotAll requires a selector, and refuses "all". It is for commands that can never succeed on every machine.
func checkNotAll(cmd *cobra.Command, words []string) error {
	if slices.Contains(words, selector.AllWord) {
		return ui.UsageError("Give names, LABEL=VALUE or a state.",
			"cannot %s all machines: a fleet needs a voter", cmd.Name())
	}
	return takes(1, math.MaxInt)(cmd, words)
}

// notOneMachine is the error of a flag that takes a single machine.
func notOneMachine(flag string, members []member) error {
	return ui.UsageError("Name one machine.", "%s takes one machine, but %d are selected", flag, len(members))
}
