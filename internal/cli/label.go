package cli

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/config"
	fleetstate "pace-node/internal/fleet"
	"pace-node/internal/limit"
	"pace-node/internal/rollout/plan"
)

// labelOptions are the flags of label.
type labelOptions struct {
	all         bool
	trustClaims bool
	noWait      bool
}

const labelHint = "For example: pacectl label birch role=db"

func (a *app) labelCmd() *cobra.Command {
	var options labelOptions
	cmd := &cobra.Command{
		Use:   "label MACHINES KEY=VALUE|KEY-...",
		Short: "Assign labels to machines, or remove them",
		Long: "Assign labels to machines, and configure those machines again. KEY- removes a label. Others stay.\n" +
			"An assigned label wins over one that the machine claims with its own --label.\n" +
			"Only the first argument can select by label. Every later KEY=VALUE is assigned.",
		Example: "  pacectl label birch cedar role=db\n  pacectl label role=db backup=daily\n" +
			"  pacectl label --all backup-",
		RunE: func(_ *cobra.Command, args []string) error { return a.label(args, options) },
	}

	explainSelector(cmd)

	flags := cmd.Flags()
	flags.BoolVar(&options.all, "all", false, "select every machine")
	flags.BoolVar(&options.trustClaims, "trust-claims", false, "also select machines that only claim LABEL=VALUE")
	flags.BoolVar(&options.noWait, "no-wait", false, "return before the machines are configured")
	return cmd
}

// splitLabelArguments separates the selectors from the changes. Without --all, the first argument always selects.
func splitLabelArguments(args []string, all bool) (selectors []string, change api.LabelRequest, err error) {
	var assign []string
	for i, word := range args {
		key, removes := strings.CutSuffix(word, "-")
		switch {
		case i == 0 && !all:
			selectors = append(selectors, word)
		case strings.Contains(word, "="):
			assign = append(assign, word)
		case removes && key != "":
			change.Remove = append(change.Remove, key)
		case all || len(assign)+len(change.Remove) > 0:
			return nil, change, usageError(labelHint, "%q is neither KEY=VALUE nor KEY-", word)
		default:
			selectors = append(selectors, word)
		}
	}

	if change.Assign, err = parseLabels(assign); err != nil {
		return nil, change, err
	}
	for _, key := range change.Remove {
		if change.Assign[key] != "" {
			return nil, change, usageError(labelHint, "the label %s is both assigned and removed", key)
		}
	}
	if len(assign)+len(change.Remove) == 0 {
		return nil, change, usageError(labelHint, "name the machines first, and then at least one label")
	}
	return selectors, change, nil
}

// parseLabels reads words of the form KEY=VALUE. The leader checks the characters and the limits.
func parseLabels(words []string) (map[string]string, error) {
	parsed := map[string]string{}
	for _, word := range words {
		key, value, _ := strings.Cut(word, "=")
		if key == "" || value == "" {
			return nil, usageError("Write a label as KEY=VALUE, such as role=db.", "the label %q is incomplete", word)
		}
		if parsed[key] != "" {
			return nil, usageError("A label has one value. Give it once.", "the label %s is given twice", key)
		}
		parsed[key] = value
	}
	return parsed, nil
}

func (a *app) label(args []string, options labelOptions) error {
	selectors, change, err := splitLabelArguments(args, options.all)
	if err != nil {
		return err
	}
	f, members, err := a.selectMachines(selectors)
	if err != nil {
		return err
	}

	// An assigned label is trusted, so a machine must not get one by its own claim.
	if !options.all && !options.trustClaims && len(change.Assign) > 0 {
		if claimants := claiming(members, selectors[0]); len(claimants) > 0 {
			return refusal("only-claimed", "If you trust these machines, name them, or add --trust-claims.",
				"nothing was changed, because %s is claimed and not assigned on %s",
				selectors[0], list(each(claimants, f.name)))
		}
	}

	results := map[string]string{}
	var revision uint64
	for _, m := range members {
		change.ID = m.ID
		done, err := call(a, api.Label, change)
		if err != nil {
			for _, m := range members[:len(results)] {
				a.note("done before the error: %s", results[m.ID])
			}
			return err
		}
		results[m.ID] = done.Text
		revision = done.Revision
	}

	if options.noWait {
		return a.changeEach(members, func(m member) (*api.Done, error) {
			return &api.Done{Text: results[m.ID], Revision: revision}, nil
		})
	}
	return a.reportLabeled(results, revision)
}

// reportLabeled waits until the machines are configured, and prints each one's result.
func (a *app) reportLabeled(results map[string]string, revision uint64) error {
	labeled := func(m member) bool { return results[m.ID] != "" }
	f, err := a.awaitMachines(revision, func(m member) bool {
		return labeled(m) && (m.Awaits != plan.AwaitsNothing || m.Configuration == plan.Applying)
	})
	if err != nil {
		return err
	}

	members := filter(f.Members, labeled)
	err = a.changeEach(members, func(m member) (*api.Done, error) {
		return &api.Done{Text: strings.TrimSpace(results[m.ID] + " " + f.outcome(m)), Revision: revision}, nil
	})
	if slices.ContainsFunc(members, func(m member) bool { return m.Configuration.NeedsAttention() }) {
		return exitStatus(config.ExitFailed)
	}
	return err
}

// outcome says whether a change has reached a machine, or why not.
func (f *fleet) outcome(m member) string {
	switch {
	case m.Configuration == plan.Unconfigured:
		return ""
	case m.Configuration == plan.UpToDate:
		return "Configured."
	case m.Status != api.Online:
		return "It is offline, and will follow."
	case f.pausedByOperator():
		return "It will follow after: pacectl rollout resume"
	}
	return m.Configuration.String() + ": " + cmp.Or(m.ConfigurationError, "to see why, run: pacectl rollout")
}

// awaitMachines returns the fleet's status once no available machine is busy with the change at revision.
// It also returns when nothing has moved for a while.
func (a *app) awaitMachines(revision uint64, busy func(member) bool) (*fleet, error) {
	poll := watchPoll
	remaining := 0
	for moved := time.Now(); time.Since(moved) < restartTimeout; {
		f, err := a.fleet()
		if err != nil || f.leaderless() || f.View.Revision < revision {
			a.disconnect() // apply may restart the node.
		} else {
			waiting := filter(f.Members, func(m member) bool {
				heldBack := m.Configuration == plan.Held && m.Awaits != plan.AwaitsSecrets // It still gets secrets.
				available := m.Status == api.Online && !heldBack && !f.pausedByOperator()
				return busy(m) && (available || m.Configuration == plan.Applying)
			})
			if len(waiting) != remaining || len(f.configured(plan.Applying)) > 0 {
				moved = time.Now()
			}
			if len(waiting) == 0 || time.Since(moved) > stallTimeout {
				return f, nil
			}
			remaining = len(waiting)
			poll = watchPoll + time.Duration(len(f.Members))*time.Millisecond
		}

		if !limit.Sleep(a.ctx, poll) {
			break
		}
	}
	return nil, &api.Failure{Code: "interrupted", Exit: config.ExitFailed,
		Reason: "stopped waiting, but the change is saved", Remedy: "To see the machines, run: pacectl machines"}
}

// claiming returns the members that claim a label, given as KEY=VALUE, without an operator having assigned it.
func claiming(members []member, label string) []member {
	return filter(members, func(m member) bool { return slices.Contains(claimedLabels(m), label) })
}

// claimedLabels returns the labels of m that no operator has assigned.
func claimedLabels(m member) []string {
	assigned := fleetstate.LabelWords(m.Assigned)
	return filter(labels(m), func(label string) bool { return !slices.Contains(assigned, label) })
}

// assignedMark follows an assigned label in a table.
const assignedMark = "*"

// markedLabels returns the labels of m, the assigned ones first.
func markedLabels(m member) []string {
	assigned := each(fleetstate.LabelWords(m.Assigned), func(label string) string { return label + assignedMark })
	return append(assigned, claimedLabels(m)...)
}
