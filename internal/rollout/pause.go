package rollout

// This file pauses the rollout, and resumes it: after a pause, despite failures, or without a stage.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/planner"
	"pace-node/internal/util/slicesx"
)

const progressHint = "To see the progress, run: pacectl rollout"

// Pause stops new attempts to apply a bundle. The provisioning queue obeys the same setting.
func (s *Service) Pause(ctx context.Context, from api.Sender, _ api.None) (api.Done, error) {
	if s.node.View().Bool(fleet.SettingRolloutPaused) {
		return api.Done{}, api.Refuse("the rollout is already paused", progressHint)
	}

	set := fleet.Set{Name: fleet.SettingRolloutPaused, Value: "true"}
	pause := fleet.NewCommand(set, from.Key.String(), time.Now().Unix())
	return s.change(ctx, "The rollout is paused. Running steps will finish.", pause)
}

// Resume lets the named changes continue despite their failures. Without a name, it only ends a pause.
// A canary may have failed without the operator noticing, and a repeated command must not spread that change.
func (s *Service) Resume(ctx context.Context, from api.Sender, request api.ResumeRequest) (api.Done, error) {
	switch {
	case len(request.Skip) > 0:
		return s.skip(ctx, from, request)
	case request.Change == "":
		return s.endPause(ctx, from)
	}

	v := s.node.View()
	plan := s.Plan(v)
	var resumed []string
	var commands []fleet.Command
	add := func(c fleet.Change, payload fleet.Payload) {
		resumed = append(resumed, v.NameOfChange(c))
		commands = append(commands, fleet.NewCommand(payload, from.Key.String(), time.Now().Unix()))
	}
	for _, name := range append([]string{request.Change}, request.With...) {
		failed, skips := failedChangesNamed(v, name), plan.SkipsOfUnhealthy(name)
		if len(failed)+len(skips) == 0 {
			return api.Done{}, api.Refuse(fmt.Sprintf("no failure counts against %.80q", name), progressHint)
		}
		for _, skip := range skips {
			add(skip.Change, fleet.AddSkip{Skip: skip})
		}
		for _, c := range failed {
			add(c, fleet.Resume{Change: c})
		}
	}

	resumed = slices.Compact(resumed)
	text := resumed[0] + " continues despite its failures."
	if len(resumed) > 1 {
		text = strings.Join(resumed, ", ") + " continue despite their failures."
	}
	return s.change(ctx, text+" The machines that failed try again, unless they are held.", commands...)
}

func (s *Service) endPause(ctx context.Context, from api.Sender) (api.Done, error) {
	v := s.node.View()
	stopped := strings.Join(stoppedChanges(s.Plan(v)), ", ")
	switch isPaused := v.Bool(fleet.SettingRolloutPaused); {
	case !isPaused && stopped == "":
		return api.Done{}, api.Refuse("nothing is paused or stopped", progressHint)
	case !isPaused:
		return api.Done{}, api.Refuse("nothing is paused, but failures stop "+stopped,
			"To see why, and the command that resumes a change by its name, run: pacectl rollout")
	}
	if err := s.CheckResume(ctx, v); err != nil {
		return api.Done{}, err
	}

	text := "The rollout is resumed."
	if stopped != "" {
		text = "The pause has ended, but failures still stop " + stopped + ". " + progressHint
	}
	set := fleet.Set{Name: fleet.SettingRolloutPaused, Value: "false"}
	command := fleet.NewCommand(set, from.Key.String(), time.Now().Unix())
	return s.change(ctx, text+s.recoveryWarning(v), command)
}

// skip lets one change go on without some stages. If the change then still waits, the answer says so.
func (s *Service) skip(ctx context.Context, from api.Sender, request api.ResumeRequest) (api.Done, error) {
	const hint = "To see which change waits for which stage, run: pacectl rollout"
	if request.Change == "" || len(request.With) > 0 {
		return api.Done{}, api.Refuse("a skip is for exactly one change", hint)
	}
	v := s.node.View()
	plan := s.Plan(v)
	var skips []fleet.Skip
	for _, stage := range request.Skip {
		named := plan.SkipsNamed(request.Change, stage)
		if len(named) == 0 {
			reason := fmt.Sprintf("no machine after a stage %.80q lacks a change %.80q", stage, request.Change)
			return api.Done{}, api.Refuse(reason, hint)
		}
		skips = append(skips, named...)
	}

	commands := slicesx.Map(skips, func(skip fleet.Skip) fleet.Command {
		add := fleet.AddSkip{Skip: skip}
		return fleet.NewCommand(add, from.Key.String(), time.Now().Unix())
	})
	name := v.NameOfChange(skips[0].Change)
	text := fmt.Sprintf("%s no longer waits for %s. Other changes still do. ", name, strings.Join(request.Skip, " or "))
	if names := plan.LeftBehind(skips); names != "" {
		text += "The skip does not bring it to " + names + ". "
	}
	done, err := s.change(ctx, text, commands...)
	if err != nil {
		return api.Done{}, err
	}

	for _, verdict := range s.Plan(s.node.View()).Changes() {
		if verdict.Change == name && verdict.Progress == planner.Waiting {
			done.Text += "Some machines still wait: " + verdict.Why + ". "
		}
	}
	done.Text += progressHint
	return done, nil
}

// failedChangesNamed returns the changes with failures that have a name. Push #43 may be given as 43.
// One name can stand for several changes, such as two "pacectl apply" commands with the same selector.
func failedChangesNamed(v *fleet.View, name string) (changes []fleet.Change) {
	for _, failure := range cmp.Or(v.Rollout(), &fleet.Rollout{}).Failures {
		failedName := v.NameOfChange(failure.Change)
		if (failedName == name || failedName == "#"+name) && !slices.Contains(changes, failure.Change) {
			changes = append(changes, failure.Change)
		}
	}
	return changes
}

// stoppedChanges names the changes that failures have stopped. It leaves out those that only wait for such a change.
func stoppedChanges(p *planner.Plan) (names []string) {
	for _, verdict := range p.Changes() {
		if verdict.Resume != "" && !slices.Contains(names, verdict.Resume) {
			names = append(names, verdict.Resume)
		}
	}
	return names
}
