package cli

import (
	"encoding/json"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/cli/dispatch"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/signing"
	"pace-node/internal/cli/slicesx"
	"pace-node/internal/cli/ui"
	"pace-node/internal/config"
	"pace-node/internal/executor"
	"pace-node/internal/files"
	"pace-node/internal/files/ledger"
	"pace-node/internal/rollout/pack"
	"pace-node/internal/selector"
)

// diffTimeout limits the comparison on one machine, which may have to read large files.
const diffTimeout = 10 * time.Minute

// diffOptions are the flags of diff.
type diffOptions struct {
	keyFile string
	only    []string
	filter  pack.Filter
}

func diffCmd(s *session.Session) *cobra.Command {
	var options diffOptions
	cmd := &cobra.Command{
		Use:   "diff FOLDER",
		Short: "Show what a push would change on each machine",
		Long: "Render the files that a folder's pace.yaml lists on each machine, and compare them with its own.\n" +
			"Nothing changes, and no script runs. For the folder that was pushed last, it shows files that were edited.\n" +
			"It shows the lines of a file only if all users of the machine may read it, and it has no secret.\n" +
			"The exit status is 0 without differences, and 3 with differences. It is 1 if a comparison failed.\n" +
			"It is 75 if the machines that answered have no differences, but others are offline.",
		Example:     "  pacectl diff site\n  pacectl diff site --only=role=web",
		Args:        takes(1, 1),
		Annotations: handlesVia,
		RunE:        func(_ *cobra.Command, args []string) error { return diffFolder(s, args[0], options) },
	}

	flags := cmd.Flags()
	addKeyFlag(flags, &options.keyFile)
	flags.StringArrayVar(&options.only, "only", nil, "compare only `MACHINES`: a name or LABEL=VALUE; may be repeated")
	addFilterFlags(flags, &options.filter)
	return cmd
}

func diffFolder(s *session.Session, folder string, options diffOptions) error {
	filter, err := withFilterOfFolder(s, folder, options.filter)
	if err != nil {
		return err
	}
	packed, err := packFolder(s, folder, filter)
	if err != nil {
		return err
	}
	f, err := signing.FleetToSignFor(s)
	if err != nil {
		return err
	}
	words, err := resolveOnly(s, options.only)
	if err != nil {
		return err
	}
	if len(words) == 0 {
		words = []string{selector.AllWord}
	}
	members, err := s.Selected(words)
	if err != nil {
		return err
	}
	key, err := signing.LoadKey(s.UI, options.keyFile)
	if err != nil {
		return err
	}

	job := dispatch.Job{
		Send: s.Send, Key: key, Fleet: f.FleetID, Machines: members,
		Argv: []string{"pacectl", "diff"}, Diff: true, Timeout: diffTimeout, Progress: runProgress(s.UI, len(members)),
		Folder: packed.Archive, Uploading: uploadProgress(s.UI.PrintingTo(s.UI.Stderr)),
	}
	results, err := job.Run(s.Ctx)
	if err != nil {
		return err
	}

	report := &api.DiffReport{Machines: slicesx.Map(results, readDiff)}
	if err := s.UI.Print(report, func(t *ui.Text) { printDiff(t, f, report) }); err != nil {
		return err
	}
	for _, worst := range []struct {
		outcome api.DiffOutcome
		status  int
	}{
		{api.DiffFailed, config.ExitFailed}, {api.DiffDiffers, config.ExitDiffers}, {api.DiffOffline, config.ExitDeferred},
	} {
		if slices.ContainsFunc(report.Machines, func(m api.DiffMachine) bool { return m.Outcome == worst.outcome }) {
			return exitStatus(worst.status)
		}
	}
	return nil
}

// withFilterOfFolder adds the patterns in a folder's pace.yaml to filter, for a command that packs it as push does.
func withFilterOfFolder(s *session.Session, folder string, filter pack.Filter) (pack.Filter, error) {
	// The file holds options of push. So read it into the flags of a push command that never runs.
	// Most of them do not apply here, so do not list them.
	pushFlags := pushCmd(s).Flags()
	if err := loadOptionsFile(s.UI.PrintingTo(io.Discard), folder, pushFlags); err != nil {
		return filter, err
	}
	exclude, _ := pushFlags.GetStringArray("exclude")
	include, _ := pushFlags.GetStringArray("include")
	return pack.Filter{Exclude: append(exclude, filter.Exclude...), Include: append(include, filter.Include...)}, nil
}

// readDiff decodes one machine's answer. The machine may be hacked, so its texts are escaped when they are printed.
func readDiff(result api.RunMachine) api.DiffMachine {
	m := api.DiffMachine{ID: result.ID, Name: result.Name, Outcome: api.DiffFailed, Reason: result.Reason}
	var diff executor.Diff
	switch {
	case result.Outcome == api.RunSkipped && result.Reason == api.Offline.String():
		m.Outcome = api.DiffOffline
	case result.Outcome != api.RunSucceeded:
	case json.Unmarshal([]byte(result.Output), &diff) != nil || diff.Changes == nil:
		m.Reason = "its answer is invalid"
	case diff.Differs():
		m.Outcome = api.DiffDiffers
		m.Diff = &diff
	default:
		m.Outcome = api.DiffSame
	}
	return m
}

// diffGroups collects the names of the machines for which the same text is printed, in the order of first appearance.
type diffGroups struct {
	texts []string
	names map[string][]string
}

func (g *diffGroups) add(name string, print func(*ui.Text)) {
	var t ui.Text
	print(&t)
	text := t.String()
	if g.names[text] == nil {
		g.texts = append(g.texts, text)
	}
	g.names[text] = append(g.names[text], name)
}

// printDiff prints each equal change once, below the names of its machines.
// A machine's own text is indented, so that it cannot pose as another machine's result.
func printDiff(t *ui.Text, f *session.Fleet, report *api.DiffReport) {
	// The changes of all machines come first, then their commands, and then the rest.
	changes := diffGroups{names: map[string][]string{}}
	commands := diffGroups{names: map[string][]string{}}
	rest := diffGroups{names: map[string][]string{}}
	for _, m := range report.Machines {
		name := f.Name(member{ID: m.ID, Name: m.Name})
		note := func(format string, args ...any) { rest.add(name, func(t *ui.Text) { t.Line(format, args...) }) }

		switch m.Outcome {
		case api.DiffOffline:
			note("  offline")
		case api.DiffFailed:
			note("  failed: %s", m.Reason)
		case api.DiffSame:
			note("  no difference")
		case api.DiffDiffers:
			for _, change := range m.Diff.Changes {
				changes.add(name, func(t *ui.Text) { printChange(t, change) })
			}
			for _, command := range m.Diff.Commands {
				commands.add(name, func(t *ui.Text) { t.Line("  then: %s", strings.TrimSpace(command)) })
			}
			if m.Diff.More > 0 {
				note("  %s would change too", ui.Count(m.Diff.More, "more file"))
			}
			if len(m.Diff.Scripts) > 0 {
				note("  the scripts differ: %s", strings.Join(m.Diff.Scripts, ", "))
			} else if m.Diff.RunsScripts {
				note("  the bundle differs, so its scripts run again")
			}
			if m.Diff.Current {
				note("  has this bundle already, so a push changes nothing; to repair that, run: pacectl apply MACHINE")
			}
		}
	}

	var heading string
	for _, groups := range []diffGroups{changes, commands, rest} {
		for _, text := range groups.texts {
			if names := ui.List(groups.names[text]); names != heading {
				heading = names
				t.Line("%s", ui.Bold(heading))
			}
			t.WriteString(text)
		}
	}
}

func printChange(t *ui.Text, change files.Change) {
	verb := string(change.Action)
	if change.Action == ledger.Restore {
		verb = "restore the original of"
	}
	if len(change.Notes) == 0 {
		t.Line("  %s %s", verb, change.Path)
	} else {
		t.Line("  %s %s (%s)", verb, change.Path, strings.Join(change.Notes, "; "))
	}

	for line := range strings.Lines(change.Lines) {
		t.Line("    %s", expandTabs(strings.TrimSuffix(line, "\n")))
	}
}
