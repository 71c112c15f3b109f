package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/signing"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

func historyCmd(s *session.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "history [MACHINE]",
		Short: "List the last pushes, or all that has changed on one machine, and by whom",
		Long: "List the last pushes. With MACHINE, list its attempts and runs, with their causes and signers.\n" +
			"Holds come from the fleet's log, which keeps only a machine's latest local hold.\n" +
			"If the machine is offline, you get what the voters know: its pushes, secrets, labels, runs and holds.",
		Example: "  pacectl history\n  pacectl history birch --since=7d\n" +
			"  pacectl output birch --attempt=57    # what one of them printed",
		Args:              takes(0, 1),
		ValidArgsFunction: machineCompletion(s),
	}
	since := addSinceFlag(cmd) // returns the earliest time to show

	cmd.RunE = func(_ *cobra.Command, args []string) error {
		f, err := s.Fleet()
		if err != nil {
			return err
		}
		if len(args) > 0 {
			return machineHistory(s, f, args[0], since())
		}

		// Only voters store the history, so a learner without a leader has none to show.
		// With an empty text and hint, the error is printed as "the fleet has no leader at the moment".
		if f.Leaderless() && f.View.Mode == formation.Learner {
			return wire.NewError(wire.CodeNotLeader, "", "")
		}
		pushes := slicesx.Filter(f.Pushes(), func(push api.Pushed) bool { return push.At >= since().Unix() })
		return s.UI.Print(&api.History{Pushes: pushes}, func(t *ui.Text) { printPushes(s, t, f, pushes) })
	}
	return cmd
}

func printPushes(s *session.Session, t *ui.Text, f *session.Fleet, pushes []api.Pushed) {
	kept := f.Pushes()
	if len(kept) == 0 {
		t.Line("%s", s.Hint("No bundle was pushed yet. To start, run: pacectl push FOLDER"))
		return
	}

	signers := signing.FetchNames(s, f)
	rows := slicesx.Map(pushes, func(push api.Pushed) []ui.Styled {
		return []ui.Styled{
			ui.Bold(session.PushName(push.Number)),
			ui.Plain(f.DescribeSelector(push.Only)),
			ui.Plain(ui.Since(time.Unix(push.At, 0))),
			ui.Plain(signers.Show(push.Signer, push.Author)),
			ui.Plain(shortCommit(push.Origin)),
			outcome(push),
			ui.Plain(session.PushMessage(push.Origin)),
		}
	})
	t.Table(rows, "PUSH", "FOR", "SIGNED", "BY", "COMMIT", "RESULT", "MESSAGE")

	if slices.ContainsFunc(pushes, func(push api.Pushed) bool { return push.Uncommitted }) {
		t.Line("\n* with uncommitted changes")
	}

	// Pushes are numbered from 1, so the newest push's number says how many there have been.
	if dropped := kept[0].Number - len(kept); dropped > 0 {
		t.Line("\n%s no longer kept.", display.Plural(dropped, "older push is", "older pushes are"))
	}
}

// shortCommit returns a commit as git abbreviates it. A star marks uncommitted changes.
func shortCommit(origin fleet.Origin) string {
	commit := fmt.Sprintf("%.7s", cmp.Or(origin.Commit, "-"))
	if origin.Uncommitted {
		return commit + "*"
	}
	return commit
}

// describeOrigin returns a phrase such as `commit a1b2c3d "tune nginx", with uncommitted changes`. It may be empty.
func describeOrigin(origin fleet.Origin) string {
	var words []string
	if origin.Commit != "" {
		words = append(words, fmt.Sprintf("commit %.7s", origin.Commit))
	}
	if message := session.PushMessage(origin); message != "" {
		words = append(words, `"`+message+`"`)
	}
	if origin.Uncommitted {
		words = append(words, "with uncommitted changes")
	}
	return strings.Join(words, " ")
}

// outcome returns the RESULT column for a push, such as "on 5 machines" or "stopped, on 1 machine".
func outcome(push api.Pushed) ui.Styled {
	words := string(push.Outcome)
	on := "on " + ui.Count(push.Machines, "machine")
	if push.Outcome == api.PushFinished {
		words = on
	} else if push.Machines > 0 {
		words += ", " + on
	}
	if push.Outcome == api.PushStopped || push.Outcome == api.PushIncomplete {
		return ui.Red(words)
	}
	return ui.Plain(words)
}
