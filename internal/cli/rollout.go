package cli

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/config"
	fleetstate "pace-node/internal/fleet"
	"pace-node/internal/rollout/plan"
)

func (a *app) configurationCommands() []*cobra.Command {
	return []*cobra.Command{
		a.useCmd(), a.trustCmd(), a.pushCmd(), a.rolloutCmd(), a.historyCmd(), a.rollbackCmd(),
		a.applyCmd(), a.secretCmd(), a.setCmd(),
	}
}

func (a *app) rolloutCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rollout",
		Short: "Show, pause, resume or extend the rollout; hold a machine",
		Args:  unknownCommand,
		RunE:  func(*cobra.Command, []string) error { return a.rollout() },
	}
	pause := func(*cobra.Command, []string) error { return a.done(call(a, api.Pause, api.PauseRequest{})) }
	resume := func(*cobra.Command, []string) error { return a.done(call(a, api.Resume, api.None{})) }

	hold := &cobra.Command{Use: "hold MACHINES", Short: "Keep machines out of rollouts",
		RunE: a.changeMachines(api.Hold), ValidArgsFunction: a.completeMachine}
	release := &cobra.Command{Use: "release MACHINES", Short: "Include held machines again",
		RunE: a.changeMachines(api.Release), ValidArgsFunction: a.completeMachine}
	takesMachines(hold)
	takesMachines(release)

	cmd.AddCommand(
		&cobra.Command{Use: "pause", Short: "Configure no more machines", Args: takes(0, 0), RunE: pause},
		&cobra.Command{Use: "resume", Short: "Continue a paused or stopped rollout", Args: takes(0, 0), RunE: resume},
		a.extendCmd(),
		hold,
		release,
	)
	return cmd
}

func (a *app) rollout() error {
	f, err := a.fleet()
	if err != nil {
		return err
	}

	status := &api.RolloutStatus{
		View:    f.View,
		Rollout: f.Rollout,
		Paused:  f.pausedByOperator() || (f.Rollout != nil && f.Rollout.Paused),
		Machines: each(f.Members, func(m member) api.RolloutMachine {
			return api.RolloutMachine{ID: m.ID, Name: m.Name, State: m.Configuration,
				Why: cause(m), Activity: m.Activity, Repair: m.Repair, Bundle: m.Bundle, OutsideStage: m.OutsideStage}
		}),
	}
	return a.print(status, func(t *text) {
		f.warnIfStale(t)
		switch {
		case f.Rollout != nil:
			a.printNewestPush(t, f)
		case f.leaderless() && f.View.Mode == "learner":
			return // Only voters store the rollout.
		default:
			t.line("No bundle was pushed yet. %s", f.onVoter(a, "To start", "pacectl push FOLDER"))
			t.line("%s", f.onVoter(a, "To see the helper's work", "pacectl queue"))
		}
		a.printRollout(t, f)
		f.printRepairs(t)
	})
}

// printNewestPush says who pushed which commit.
func (a *app) printNewestPush(t *text, f *fleet) {
	pushes := f.pushes()
	if len(pushes) == 0 {
		return
	}

	newest := pushes[0]
	t.line("Configuration %s is push #%d, by %s, %s.",
		newest.Bundle, newest.Number, a.signerNames(f).show(newest.Signer, newest.Author), since(f.Rollout.Started))
	if origin := describeOrigin(newest.Origin); origin != "" {
		t.line("It is %s.", origin)
	}
	if f.stage() != nil {
		t.line("It is only for %s.", f.describeSelectors())
	}
}

func (f *fleet) pausedByOperator() bool {
	return slices.Contains(f.Settings, api.Setting{Name: fleetstate.SettingProvisionPaused, Value: "true"})
}

// configured returns the members whose configuration is in a state.
func (f *fleet) configured(state plan.State) []member {
	return filter(f.Members, func(m member) bool { return m.Configuration == state })
}

func (f *fleet) needingAttention() []member {
	return filter(f.Members, func(m member) bool { return m.NeedsAttention() })
}

func isUpToDate(m member) bool { return m.Configuration == plan.UpToDate }

// isDeferred includes the deferred machines whose state is "unhealthy".
func isDeferred(m member) bool { return m.Configuration == plan.Deferred || m.Deferral != "" }

// upToDateLine counts the machines that the newest push is meant for.
func (f *fleet) upToDateLine() string {
	targets := f.targets()
	return fmt.Sprintf("%d of %d up to date", len(filter(targets, isUpToDate)), len(targets))
}

// summarize is upToDateLine, with the next step once a stage is complete.
func (a *app) summarize(f *fleet) string {
	if f.stage() != nil && f.Rollout.Progress == plan.Staged {
		return f.upToDateLine() + ". " + a.describeOutside(f)
	}
	return f.upToDateLine()
}

func (f *fleet) nameWithActivity(m member) string {
	switch {
	case m.Activity != "":
		return f.name(m) + " (" + m.Activity + ")"
	case followsLater(m):
		return f.name(m) + " (offline)"
	}
	return f.name(m)
}

// followsLater reports whether a machine is outdated and offline. It catches up when it is online again.
func followsLater(m member) bool { return m.Configuration == plan.Outdated && m.Status == api.Offline }

// configuration returns a machine's rollout state for display, in red if it needs attention.
func configuration(state plan.State) styled {
	if state == plan.NeedsReboot { // Usually the machine reboots by itself.
		return yellow(state.String())
	}
	if state.NeedsAttention() {
		return red(state.String())
	}
	return plain(cmp.Or(state.String(), "none"))
}

// printRollout shows how far the fleet is, what failed, and what to do next.
func (a *app) printRollout(t *text, f *fleet) {
	t.line("%s\n", a.summarize(f))

	var explained []member
	for state := plan.UpToDate; int(state) < len(plan.StateNames); state++ {
		members := filter(f.configured(state), func(m member) bool { return !m.OutsideStage || !isUpToDate(m) })
		if len(members) == 0 {
			continue
		}
		if state == plan.Deferred || state == plan.NeedsReboot {
			f.printByReason(t, members)
			continue
		}
		t.line("%s %*d  %s", configuration(state), countWidth(state), len(members),
			list(each(members, f.nameWithActivity)))

		members = filter(members, func(m member) bool { return m.ConfigurationError != "" && !followsLater(m) })
		explained = append(explained, members[:min(len(members), maxFailures)]...)
	}

	for _, m := range explained {
		t.line("\n%s %s: %s", bold(f.name(m)), configuration(m.Configuration), cause(m))
	}
	if f.Rollout != nil {
		printSites(t, f.Rollout.Sites)
	}
	a.printNextStep(t, f)
}

// countWidth aligns the numbers of machines behind the names of their states.
func countWidth(state plan.State) int { return 16 - len(state.String()) }

// printByReason prints one line for each reason that machines in one state give, the most common reason first.
func (f *fleet) printByReason(t *text, members []member) {
	const maxReasons = 8

	state := members[0].Configuration
	names := map[string][]string{}
	for _, m := range members {
		names[cause(m)] = append(names[cause(m)], f.name(m))
	}
	reasons := slices.SortedFunc(maps.Keys(names), func(a, b string) int {
		return cmp.Or(cmp.Compare(len(names[b]), len(names[a])), cmp.Compare(a, b))
	})

	left := len(members)
	for _, reason := range reasons[:min(len(reasons), maxReasons)] {
		waiting := names[reason]
		t.line("%s %*d  %s: %s", configuration(state), countWidth(state), len(waiting), list(waiting), reason)
		left -= len(waiting)
	}
	if left > 0 {
		t.line("%s %*d  for other reasons", configuration(state), countWidth(state), left)
	}
}

// printSites shows the sites that wait for their link.
func printSites(t *text, sites []api.RolloutSite) {
	const maxSites = 5
	for _, site := range sites[:min(len(sites), maxSites)] {
		t.line("\nThe site %s waits for its link: %.1f MB left for %s.",
			site.Name, max(float64(site.Left)/1e6, 0.1), count(site.Machines, "machine"))
		if site.Isolated {
			t.line("Its machines cannot reach each other, so each needs a copy. To share one, open their fleet port.")
		}
	}
	if len(sites) > maxSites {
		t.line("\nIn all, %d sites wait. To list them, add --json.", len(sites))
	}
}

// printNextStep says why the rollout makes no progress, and which command helps.
func (a *app) printNextStep(t *text, f *fleet) {
	const resume = "pacectl rollout resume"
	troubled := f.needingAttention()
	behind := filter(f.configured(plan.Outdated), f.pending)

	switch r := cmp.Or(f.Rollout, &api.Rollout{}); {
	case f.pausedByOperator():
		t.line("\nAn operator paused the rollout.\n%s", f.onVoter(a, "To resume", resume))
	case r.Progress == plan.Stopped:
		t.line("\nStopped: %s. %s not touched.", r.Why, api.Plural(r.Untouched, "machine was", "machines were"))
		if r.Remedy != resume {
			t.line("%s", f.onVoter(a, "To see why", r.Remedy))
		}
		if f.lastFinishedPush() != 0 {
			t.line("%s", f.onVoter(a, "To roll back all machines", "pacectl rollback"))
		}
		t.line("Push a fix. %s", f.onVoter(a, "To continue anyway", resume))
	case r.Why != "":
		t.line("\nWaiting: %s.", r.Why)
		t.line("The rollout continues by itself when that changes. %s", f.onVoter(a, "What may help", r.Remedy))
	case len(troubled) > 0:
		t.line("\n%s", f.onVoter(a, "To see why", f.whyCommand(troubled[0])))
	case r.Done && len(behind) > 0:
		t.line("\nNot up to date yet: %s.", list(each(behind, f.name)))
		t.line("%s", f.onVoter(a, "To see why", "pacectl show "+f.arg(behind[0])))
	case len(f.configured(plan.Deferred)) > 0:
		t.line("\nDeferred machines follow when they are ready. %s",
			f.onVoter(a, "To skip the wait", "pacectl apply --now deferred"))
	case len(f.configured(plan.NeedsReboot)) > 0:
		t.line("\nEach machine reboots by itself once that disturbs nobody. You can also reboot it yourself.")
	}
}

const nowUsage = "do not wait for the bundle's ready script; a canary still goes first"

func (a *app) applyCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "apply MACHINES",
		Short: "Apply the configuration again",
		Long: "Apply the configuration again, and wait for the result.\n" +
			"The exit status is 0 only if every selected machine that is online and not held is then up to date.\n" +
			"It is 75 if nothing failed, but machines are deferred or wait to reboot.",
		Example:    "  pacectl apply build-3\n  pacectl apply role=web\n  pacectl apply unhealthy",
		SuggestFor: []string{"retry", "reprovision"},
	}
	takesMachines(cmd)
	dryRun := cmd.Flags().Bool("dry-run", false, "run the provisioning helper for one machine and change nothing")
	noWait := cmd.Flags().Bool("no-wait", false, "return before the machines are configured")
	now := cmd.Flags().Bool("now", false, nowUsage)
	cmd.MarkFlagsMutuallyExclusive("all", "dry-run")
	cmd.MarkFlagsMutuallyExclusive("now", "dry-run")
	cmd.MarkFlagsMutuallyExclusive("no-wait", "dry-run")

	cmd.RunE = func(_ *cobra.Command, args []string) error {
		f, members, err := a.selectMachines(args)
		switch {
		case err != nil:
			return err
		case *now:
			return a.reapply(f, members, api.ReapplyNow, *noWait)
		case !*dryRun:
			return a.reapply(f, members, api.Reapply, *noWait)
		case len(members) > 1:
			return notOneMachine("--dry-run", members)
		}
		return a.tryHelper(members[0])
	}
	return cmd
}

func (a *app) reapply(f *fleet, members []member, op api.Op[api.MachineRef, api.Done], noWait bool) error {
	leftOut := func(m member) bool { return m.Configuration == plan.Held || m.Configuration == plan.Skipped }
	request := func(m member) (*api.Done, error) {
		done, err := call(a, op, api.MachineRef{ID: m.ID})
		noBundle := m.OutsideStage && (m.Configuration == plan.Blocked || f.stage().Kept == 0)
		if err != nil && len(members) > 1 && (leftOut(m) || noBundle) {
			why := cmp.Or(m.ConfigurationError, "it is outside the stage")
			return &api.Done{Text: f.name(m) + " was skipped: " + why}, nil
		}
		return done, err
	}
	if noWait {
		return a.changeEach(members, request)
	}

	results := map[string]string{}
	var revision uint64
	for i, m := range members {
		done, err := request(m)
		if err != nil {
			if i > 0 {
				a.note("requested before the error: %s", list(each(members[:i], f.name)))
			}
			return err
		}
		results[m.ID] = f.name(m) + ":"
		revision = max(revision, done.Revision)
	}

	applied := func(m member) bool {
		done := m.Status == api.Online || m.Configuration == plan.UpToDate
		return done && !leftOut(m)
	}
	after, err := a.reportConfigured(results, revision)
	if err == nil && !slices.ContainsFunc(after, applied) {
		return exitStatus(config.ExitFailed)
	}
	return err
}

func (a *app) tryHelper(m member) error {
	run, err := call(a, api.TryHelper, api.MachineRef{ID: m.ID})
	if err != nil {
		return err
	}
	return a.print(run, func(t *text) {
		t.line("The helper answered in %d ms. Nothing was changed.\n", run.TookMS)
		t.line("Input   %s\nOutput  %s", string(run.Input), string(run.Output))
	})
}
