package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	workqueue "pace-node/internal/schedule/queue"
)

// queueStates lists the states in the order in which they are shown, with the words that people read.
var queueStates = []struct {
	state workqueue.State
	label styled
}{
	{state: workqueue.StateRunning, label: plain("running")},
	{state: workqueue.StateWaiting, label: plain("waiting")},
	{state: workqueue.StateDelayed, label: plain("delayed")},
	{state: workqueue.StateDeferred, label: yellow("deferred")},
	{state: workqueue.StateBackingOff, label: red("failed")},
	{state: workqueue.StateNone, label: plain("not queued")},
	{state: workqueue.StateConfirmed, label: plain("provisioned")},
}

var queueSources = map[workqueue.Source]string{
	workqueue.SourceDiscovery: "discovery",
	workqueue.SourceEvent:     "startup event",
	workqueue.SourceOperator:  "pacectl apply",
}

func (a *app) queueCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "queue",
		Short: "Show which machines wait for the provisioning helper, and why",
		Long: "Show the provisioning queue. The leader finds a machine by discovery or by its startup event.\n" +
			"It then runs your helper (--provision-helper), and sends the answer to that machine.",
		SuggestFor: []string{"provision", "provisioning"},
		Args:       takes(0, 0),
	}
	all := cmd.Flags().Bool("all", false, "in a large fleet, also list the provisioned machines")

	cmd.RunE = func(*cobra.Command, []string) error {
		f, err := a.fleet()
		if err != nil {
			return err
		}
		status, err := fetch(a, api.ListQueue)
		if err != nil {
			return err
		}

		return a.print(status, func(t *text) {
			f.warnIfStale(t)
			printQueueSummary(t, status)
			f.queueTable(t, status.Entries, *all || len(status.Entries) <= smallFleet)
			a.printQueueHints(t, f, status)
		})
	}
	return cmd
}

func inQueueState(entries []api.QueueEntry, state workqueue.State) []api.QueueEntry {
	return filter(entries, func(entry api.QueueEntry) bool { return entry.State == state })
}

func printQueueSummary(t *text, status *api.QueueList) {
	var counts []string
	for _, group := range queueStates {
		if n := len(inQueueState(status.Entries, group.state)); n > 0 {
			counts = append(counts, fmt.Sprint(n, " ", group.label.text))
		}
	}
	t.line("%s.", bold(cmp.Or(strings.Join(counts, ", "), "The queue is empty")))

	switch {
	case status.NoHelper:
		t.line("There is no helper. Bundles and secrets need none.")
		t.line("To add one, set --provision-helper=COMMAND or --provision-default=JSON on each voter, and restart it.")
	case status.Paused:
		t.line("Provisioning is paused: %s", status.Why)
	}
}

func (f *fleet) queueTable(t *text, entries []api.QueueEntry, withProvisioned bool) {
	byName := slices.SortedStableFunc(slices.Values(entries), func(x, y api.QueueEntry) int {
		return cmp.Compare(x.Name, y.Name)
	})

	var rows [][]styled
	for _, group := range queueStates {
		if group.state == workqueue.StateConfirmed && !withProvisioned {
			continue
		}
		for _, entry := range inQueueState(byName, group.state) {
			name := f.name(member{ID: entry.ID, Name: entry.Name})
			source := cmp.Or(queueSources[entry.FoundBy], "-")
			rows = append(rows, []styled{bold(name), group.label, plain(source), plain(queueDetails(entry))})
		}
	}

	if len(rows) > 0 {
		t.line("")
		t.table(rows, 4, "NAME", "STATE", "FOUND BY", "DETAILS")
	}
}

func queueDetails(entry api.QueueEntry) string {
	switch {
	case entry.State == workqueue.StateRunning:
		return fmt.Sprintf("step: %s, attempt %d", entry.Stage, entry.Attempt+1)
	case entry.State == workqueue.StateConfirmed && entry.LastSuccessMS != nil:
		return ago(*entry.LastSuccessMS)
	case entry.DueMS != nil && *entry.DueMS >= 1000:
		return entry.Why + " (next retry in " + duration(*entry.DueMS) + ")"
	}
	return entry.Why
}

func (a *app) printQueueHints(t *text, f *fleet, status *api.QueueList) {
	if status.Note != "" {
		t.line("\nNote: %s", status.Note)
	}

	if failed := inQueueState(status.Entries, workqueue.StateBackingOff); len(failed) > 0 {
		machine := f.arg(member{ID: failed[0].ID, Name: failed[0].Name})
		t.line("\n%s", f.onVoter(a, "To test the helper", "pacectl apply "+machine+" --dry-run"))
	}
}
