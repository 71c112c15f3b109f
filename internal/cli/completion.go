package cli

import (
	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

// machineCompletion returns the shell completion of a command that takes a machine.
func machineCompletion(s *session.Session) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return machineNames(s, cmd, typed), cobra.ShellCompDirectiveNoFileComp
	}
}

// machineNames returns the names that may complete typed. It returns none over ssh, and after an error.
func machineNames(s *session.Session, cmd *cobra.Command, typed string) []string {
	if s.Via.Host != "" { // A login could ask for a password in the middle of the line.
		return nil
	}
	if err := prepare(s, cmd, nil); err != nil { // Load the settings, which say where the node is.
		return nil
	}

	// Commands in the group Join, such as approve, take a machine that waits to join. All others take a member.
	var names []string
	if cmd.GroupID != "Join" {
		list, _ := s.List(api.MachineQuery{Search: typed})
		names = slicesx.Map(list.Members, session.ArgOf)
	} else if f, err := s.Fleet(); err == nil {
		names = slicesx.Map(f.Waiting, requestName)
	}
	return slicesx.Filter(names, display.Pasteable) // Offer only names that are safe in a shell without quotes.
}
