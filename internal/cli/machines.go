package cli

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/cli/export"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/config"
	"pace-node/internal/util/slicesx"
)

func machinesCmd(s *session.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "machines [MACHINES]",
		Short: "List the machines, with their pushes, waits and facts",
		Long:  "List the machines. CONFIGURATION says since when a machine waits, fails or is held.",
		Example: "  pacectl machines role=web\n  pacectl machines voter offline\n" +
			"  pacectl machines outdated deferred held\n  pacectl machines facts.os=windows\n" +
			"  pacectl machines facts.os=linux --columns=kernel,disk-free\n  pacectl machines --format=ansible",
		SuggestFor: []string{"list", "ls", "member", "members", "nodes"},
		Args:       takes(0, math.MaxInt),
	}
	explainSelector(cmd)
	cmd.Long += factsHelp
	columns := cmd.Flags().StringSlice("columns", nil, "show the facts with these `NAMES`, such as kernel,disk-free")
	format := cmd.Flags().String("format", "", "print the list for another `TOOL`: ansible, ansible-ssh or prometheus")
	metricsPort := cmd.Flags().String("metrics-port", config.DefaultAdminPort,
		"with --format=prometheus, the machines' metrics `PORT`, if you changed their --admin-listen")
	cmd.MarkFlagsMutuallyExclusive("columns", "format")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *format != "" && !export.IsFormat(*format) {
			return ui.UsageError("Use --format=ansible, ansible-ssh or prometheus.", "unknown format %q", *format)
		}
		if cmd.Flags().Changed("metrics-port") && *format != "prometheus" {
			return ui.UsageError("Add --format=prometheus.", "--metrics-port is only for Prometheus targets")
		}
		if port, err := strconv.ParseUint(*metricsPort, 10, 16); err != nil || port == 0 {
			return ui.UsageError("Use a number from 1 to 65535.", "invalid --metrics-port %q", *metricsPort)
		}

		// Only f is needed here. It has the fleet's id, its leader, and how well the answering node is connected.
		// MatchingFacts fetches the machines below.
		f, _, err := s.FindOrSelf(nil)
		if err != nil {
			return err
		}
		if *format != "" {
			return export.Print(s, f, args, *format, *metricsPort)
		}

		names, err := f.FactNames(*columns)
		if err != nil {
			return err
		}

		// names has the facts to show, and facts has those to request. A fact from the bundle's facts script is old if
		// that script fails. The warning below needs FactScriptSucceeded.
		facts := names
		if slices.ContainsFunc(names, session.IsScriptFact) {
			facts = append(slices.Clone(names), wire.FactScriptSucceeded)
		}
		if len(names) == 0 && s.UI.JSON { // Without --columns, the JSON output has every fact.
			facts = []string{api.AllFacts}
		}
		members, err := s.MatchingFacts(f, args, facts, session.AllowNone)
		if err != nil {
			return err
		}

		s.NoteUnmatched(args, members)
		noteEmptyColumns(s.UI, members, names)

		// If the arguments select by a fact from the script, MatchingFacts has already warned of old values.
		warnedOfOldFacts := slices.ContainsFunc(session.ComparedFacts(args), session.IsScriptFact)
		if !warnedOfOldFacts {
			// A machine has FactScriptSucceeded only while its script fails. It is the time of the last success.
			old := slicesx.Filter(members, func(m member) bool { return m.Facts[wire.FactScriptSucceeded] != "" })
			s.NoteOldFacts(ui.List(slicesx.Map(old, f.Name)))
		}

		return s.UI.Print(&api.MemberList{View: f.View, Members: members}, func(t *ui.Text) {
			warnIfStale(f, t)
			switch {
			case len(members) == 0:
				t.Line("No machine matches.")
			case len(names) > 0:
				factsTable(f, t, members, names)
			default:
				printMachineTable(f, t, members)
			}
		})
	}
	return cmd
}

func printMachineTable(f *session.Fleet, t *ui.Text, members []member) {
	rows := slicesx.Map(members, func(m member) []ui.Styled {
		return []ui.Styled{ui.Bold(f.Name(m)), ui.Plain(f.Role(m)), presence(m.Status), stateWithReason(m),
			ui.Plain(pushOf(m)), ui.Plain(cmp.Or(m.System, "-")), ui.Dim(session.LastSeen(m)), ui.Plain(m.Version),
			ui.Plain(strings.Join(labels(m), " "))}
	})
	t.FittedTable(rows, ui.Headings{
		Always: []string{"NAME"},
		IfRoom: []string{"MODE", "STATUS", "CONFIGURATION", "PUSH", "SYSTEM", "LAST SEEN", "VERSION", "LABELS"},
	})
}
