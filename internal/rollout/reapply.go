package rollout

// This file has one machine apply its bundle again: for "pacectl apply", or to upgrade pace-node.

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/util/display"
)

// Reapply asks for m to apply its bundle again. Call it on the leader. It fails if the machine would get no attempt.
func (s *Service) Reapply(ctx context.Context, m fleet.Member, request api.ApplyRequest) error {
	// pacectl gives each "apply" command a random number, so that its requests for many machines form one change.
	// The web page sends no number. Its request becomes a change of its own, which is named after the machine.
	change := fleet.Change{Kind: fleet.OfApply, Number: request.Command, Name: request.Name}
	if change.Number == 0 {
		change.Number = s.node.View().Revision()
		change.Name = fmt.Sprintf("%.*s", fleet.MaxApplyName, s.name(m.ID))
	}
	if change.BringsRows() { // A machine may have the name that marks an inventory command.
		change.Name = ""
	}
	if change.Name != "" && !display.Pasteable(change.Name) {
		return api.Refuse("the command's name is invalid", "Check that pacectl and the node have the same version.")
	}
	return s.requestAttempt(ctx, m, fleet.Reapply{ID: m.ID, Change: change, SkipReady: request.Now})
}

// requestAttempt commits a command that makes m apply its bundle again. It refuses if m would get no attempt.
func (s *Service) requestAttempt(ctx context.Context, m fleet.Member, payload fleet.Payload) error {
	v := s.node.View()
	name := s.name(m.ID)

	switch push := v.Rollout().NewestFor(&m); {
	case v.Rollout() == nil:
		return api.Refuse("no bundle was pushed", "To push one, run: pacectl push FOLDER")
	case m.Deployment.Hold.On:
		return api.Refuse(name+" is held", "To release it, run: pacectl release "+name)
	case v.Bool(fleet.SettingRolloutPaused):
		return api.Refuse("the rollout is paused", "To resume it, run: pacectl rollout resume")
	case push == nil:
		return api.Refuse("no push selects "+name, "To see what each push is for, run: pacectl history")
	case !push.RunsOn(&m):
		return api.Refuse("the bundle has no script for the system of "+name, "Add one, and push again.")
	}

	s.ForgetProblem(m.ID)
	return s.node.Propose(ctx, fleet.Command{Payload: payload})
}

// Upgrade has a machine apply its bundle with $PACE_UPGRADE set, so that the bundle installs this version of pace-node.
// Call it on the leader for as long as the machine runs another version. The first call returns true.
// Later calls return false while that request is waiting, and an error if it has ended without an upgrade.
func (s *Service) Upgrade(ctx context.Context, id, version string) (requested bool, err error) {
	m, _ := s.node.View().Member(id)
	deployment := m.Deployment
	upgrade := fleet.Change{Kind: fleet.OfUpgrade, Value: version}
	upgradeFailed := deployment.State.Failed() && deployment.Carries(upgrade)

	switch {
	case deployment.Unable != "" && s.stillRefuses(id): // The machine accepts no bundle, and Unable says why.
		return false, errors.New(deployment.Unable)
	case deployment.Upgrade != version: // This version was not requested yet.
		if err := s.requestAttempt(ctx, m, fleet.SetUpgrade{ID: m.ID, Version: version}); err != nil {
			return false, err
		}
		return true, nil
	case deployment.Lacks(fleet.OfUpgrade) && !upgradeFailed: // The earlier request is still on its way.
		return false, nil
	}

	// The attempt has ended, but the machine still runs another version.
	if deployment.State == fleet.AttemptDeferred { // That is a later attempt, and its reason is a script's output.
		deployment.Error = ""
	}
	return false, errors.New(cmp.Or(deployment.Error, "the bundle's apply did not install $PACE_UPGRADE"))
}
