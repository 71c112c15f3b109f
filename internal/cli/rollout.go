package cli

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	fleetstate "pace-node/internal/fleet"
)

func (a *app) configurationCommands() []*cobra.Command {
	return []*cobra.Command{a.trustCmd(), a.pushCmd(), a.rolloutCmd(), a.applyCmd(), a.setCmd()}
}

func (a *app) rolloutCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rollout",
		Short: "Show, pause or resume the rollout; hold a machine",
		Args:  unknownCommand,
		RunE:  func(*cobra.Command, []string) error { return a.rollout() },
	}
	forFleet := func(cmd *cobra.Command, _ []string) error { return a.done(queue[api.Done](a, cmd.Name(), "")) }
	forMachine := func(cmd *cobra.Command, args []string) error {
		_, m, err := a.member(args[0])
		if err != nil {
			return err
		}
		return a.done(queue[api.Done](a, cmd.Name(), m.ID))
	}
	cmd.AddCommand(
		&cobra.Command{Use: "pause", Short: "Configure no more machines", Args: takes(0, 0), RunE: forFleet},
		&cobra.Command{Use: "resume", Short: "Continue a paused rollout", Args: takes(0, 0), RunE: forFleet},
		&cobra.Command{Use: "hold MACHINE", Short: "Keep a machine out of rollouts",
			Args: takes(1, 1), RunE: forMachine, ValidArgsFunction: a.completeMachine},
		&cobra.Command{Use: "release MACHINE", Short: "Include a held machine again",
			Args: takes(1, 1), RunE: forMachine, ValidArgsFunction: a.completeMachine},
	)
	return cmd
}

func (a *app) rollout() error {
	f, err := a.fleet()
	if err != nil {
		return err
	}
	q, err := queue[api.QueueList](a, "list", "")
	if err != nil {
		return err
	}
	if r := f.Rollout; r != nil { // Without a helper, the queue always counts as paused.
		q.Rollout, q.Paused, q.Why = r, r.Paused, r.Why
	}
	return a.print(q, func(t *text) {
		f.warnIfStale(t)
		if r := f.Rollout; r != nil {
			t.line("Configuration %s was pushed %s.", r.Bundle, since(r.Started))
		} else if f.leaderless() && f.View.Mode == "learner" {
			return // Only voters store the rollout.
		} else {
			t.line("No bundle was pushed yet. %s", f.onVoter(a, "To start", "pacectl push FOLDER"))
			t.line("%s", a.hint("To see what the helper is doing, run: pacectl queue"))
		}
		a.printRollout(t, f)
	})
}

// printRollout shows how far the fleet is, what failed, and what to do next.
func (a *app) printRollout(t *text, f *fleet) {
	t.line("%d of %d up to date\n", len(f.inState("up to date")), len(f.Members))
	for _, word := range []string{"up to date", "failed", "applying", "outdated", "held"} {
		if members := f.inState(word); len(members) > 0 {
			t.line("%s %*d  %s", state(word), 14-len(word), len(members), list(each(members, f.name)))
		}
	}
	stuck := append(f.inState("failed"), f.inState("held")...)
	for _, m := range stuck[:min(len(stuck), fleetstate.MaxFailures)] {
		t.line("\n%s %s: %s", bold(f.name(m)), state(m.Configuration), m.ConfigurationError)
	}
	const resume = "pacectl rollout resume"
	switch r := cmp.Or(f.Rollout, &api.Rollout{}); {
	case slices.Contains(f.Settings, api.Setting{Name: fleetstate.SettingProvisionPaused, Value: "true"}):
		t.line("\npaused: an operator paused the rollout\n%s", f.onVoter(a, "To resume", resume))
	case r.Paused:
		t.line("\npaused: %s\nPush a fix. %s", r.Why, f.onVoter(a, "To continue anyway", resume))
	case r.Why != "":
		t.line("\nwaiting: %s\nThe rollout continues by itself when that changes.", r.Why)
	}
}

func (a *app) applyCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:        "apply MACHINE|LABEL=VALUE",
		Short:      "Apply the configuration again, now",
		Example:    "  pacectl apply build-3\n  pacectl apply role=web\n  pacectl apply --all",
		SuggestFor: []string{"retry", "reprovision"},
		Args:       oneUnless("all"),
	}
	all := cmd.Flags().Bool("all", false, "apply on every machine")
	dryRun := cmd.Flags().Bool("dry-run", false, "try the helper for one machine and change nothing")
	cmd.MarkFlagsMutuallyExclusive("all", "dry-run")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if *dryRun {
			return a.tryHelper(args[0])
		}
		f, err := a.fleet()
		if err != nil {
			return err
		}
		members := f.Members
		if !*all {
			if members = f.matching(args[0]); len(members) == 0 || !strings.Contains(args[0], "=") {
				m, err := f.find(args[0])
				if err != nil {
					return err
				}
				members = []member{m}
			}
		}
		return a.changeEach(members, func(m member) (*api.Done, error) {
			done, err := queue[api.Done](a, "reprovision", m.ID)
			if err != nil && len(members) > 1 && m.Configuration == "held" {
				return &api.Done{Text: f.name(m) + " is held and was skipped."}, nil
			}
			return done, err
		})
	}
	return cmd
}

func (a *app) tryHelper(word string) error {
	_, m, err := a.member(word)
	if err != nil {
		return err
	}
	run, err := queue[api.HelperRun](a, "run-helper", m.ID)
	if err != nil {
		return err
	}
	return a.print(run, func(t *text) {
		t.line("The helper answered in %d ms. Nothing was changed.\n", run.TookMS)
		t.line("Input   %s\nOutput  %s", string(run.Input), string(run.Output))
	})
}
