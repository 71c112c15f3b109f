package cli

import (
	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
	"pace-node/internal/planner"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

type member = api.MemberStatus

// cause says why m is not up to date, for example with the error of its apply script. It may return "".
func cause(m member) string {
	why := ui.WithLastLine(m.ConfigurationError, m.LastLine)
	if m.Deferral != "" { // Deferral is set only for a deferred machine that shows another state.
		why += ". It is also deferred: " + m.Deferral
	}
	return why
}

// causeWithHints is cause with the flags that our own suggestions need.
func causeWithHints(s *session.Session, m member) string {
	// The reason for these waits comes from the ready script, the helper or a person.
	givesOwnReason := m.Configuration == planner.Deferred || m.RebootDeferred
	showsHold := m.Configuration == planner.Held && m.Hold != nil
	if !givesOwnReason && !showsHold {
		m.ConfigurationError = s.HintInError(m.ConfigurationError)
	}
	return cause(m)
}

// activityOf says what m does now, or returns "". If m waits for check to pass, it adds what check printed last.
func activityOf(m member) string { return ui.WithLastLine(m.Activity, m.LastLine) }

func labels(m member) []string {
	return fleet.LabelWords(m.Labels)
}

// machineCompletion returns the shell completion of a command that takes a machine.
func machineCompletion(s *session.Session) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return machineNames(s, cmd, typed), cobra.ShellCompDirectiveNoFileComp
	}
}

// machineNames returns the names that may complete typed. It returns none over ssh, and after an error.
func machineNames(s *session.Session, cmd *cobra.Command, typed string) []string {
	if s.Via.Host != "" { // prepare would then run the half-typed command on that host.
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
