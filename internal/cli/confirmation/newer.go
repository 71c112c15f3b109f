package confirmation

import (
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli/await"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/planner"
	"pace-node/internal/util/async"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
	"pace-node/internal/util/suggest"
)

// A fleet that has lost most of its voters is recovered from one machine's state, which may be old. The other machines
// then "follow" the recovery: they accept that machine as their leader. They report which pushes, secrets and labels
// they have. Say alder is recovered from a state with push #43, but birch already runs #44. #44 is then "newer data".

// awaitReports waits a moment until all machines that follow a recovery have reported. It adds to survey whether the
// rollout is paused, what is stopped, and the leader's comparison of the reports with the fleet's state.
// absent counts the machines that do not follow, and so cannot report.
// If the leader does not answer, it adds nothing. pacectl status shows the result later.
func awaitReports(s *session.Session, survey *api.RecoverySurvey, absent int) {
	const timeout = 10 * time.Second
	hasFailedItself := func(c planner.Verdict) bool { return c.Resume == c.Change }

	for began := time.Now(); time.Since(began) < timeout; {
		if f, err := s.Fleet(); err == nil {
			survey.Paused = f.Paused()
			survey.RowsInDoubt = f.Inventory != nil && f.Inventory.InDoubt
			survey.Recovery = f.Recovery
			if f.Rollout != nil {
				survey.Stopped = slicesx.Filter(f.Rollout.Changes, hasFailedItself)
			}
			if f.Recovery == nil || f.Recovery.Unreported <= absent {
				return
			}
		}
		if !async.Sleep(s.Ctx, await.Poll) {
			return
		}
	}
}

// PrintNewerData lists the data on machines that is newer than the fleet's state, with the command that fixes each.
func PrintNewerData(s *session.Session, t *ui.Text, recovery *api.RecoveryStatus) {
	if recovery.Summary() == "" { // Nothing is newer, or recovery is nil.
		return
	}

	t.Line("\nMachines have newer data than the recovered fleet. Give it to the fleet again:")
	for _, newer := range recovery.Newer {
		t.Line("  %s: %s", newer, s.Hint(fixForNewer(newer)))
	}
	if recovery.More > 0 {
		t.Line("  and %d more, which are listed when these are fixed", recovery.More)
	}

	// Several machines may have a newer value of one label, but the printed command names only one of them.
	coversSeveral := func(newer api.NewerData) bool { return newer.Kind == api.NewerLabel && newer.Machines > 1 }
	if slices.ContainsFunc(recovery.Newer, coversSeveral) {
		t.Line("%s", s.Hint("A label's command is for one of its machines. To see the next one, run: pacectl rollout"))
	}
	t.Line("%s", s.Hint("To see what a machine got last, run: pacectl history MACHINE"))
	if slices.ContainsFunc(recovery.Newer, func(newer api.NewerData) bool { return newer.Kind == api.NewerLabel }) {
		t.Line("A machine without a bundle has logged its labels, in the line: Following the recovered fleet")
	}
}

// fixForNewer returns the command with which the operator gives newer data to the fleet again.
// The command never has a label's value. A hacked machine could report env=prod, to get production's secrets.
func fixForNewer(newer api.NewerData) string {
	switch newer.Kind {
	case api.NewerRemovedSigner: // Never suggest --remove, because a hacked machine could name any key.
		return "on the workstation that removed it, run: pacectl trust --fleet"
	case api.NewerSecret:
		if newer.NeedsSelector {
			return suggest.SetSecret(newer.Name, []string{"MACHINES"})
		}
		return suggest.SetSecret(newer.Name, nil)
	case api.NewerLabel:
		return "pacectl label " + display.Argument(newer.Example) + " " + display.Argument(newer.Name+"=VALUE")
	}
	return "pacectl push FOLDER"
}
