package rollout

import (
	"cmp"
	"context"
	"errors"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/rollout/plan"
)

const progressHint = "To see the progress, run: pacectl rollout"

// Pause stops new attempts to apply a bundle. The provisioning queue obeys the same setting.
func (s *Service) Pause(ctx context.Context, from api.Sender, request api.PauseRequest) (api.Done, error) {
	if s.node.View().Bool(fleet.SettingProvisionPaused) {
		return api.Done{}, api.Refuse("the rollout is already paused", progressHint)
	}

	pause := fleet.Pause(request.Reason, from.Key.String(), time.Now().Unix())
	return s.change(ctx, "The rollout is paused. Running steps will finish.", pause)
}

// Resume ends a pause, or else continues despite failures.
// It never does both, because a canary may have failed during the pause, without the operator noticing.
func (s *Service) Resume(ctx context.Context, from api.Sender, _ api.None) (api.Done, error) {
	by := from.Key.String()
	now := time.Now().Unix()
	unpause := fleet.Set(fleet.SettingProvisionPaused, "false", by, now)
	audit := fleet.Audit("queue-resume", "", "", by, now)

	v := s.node.View()
	paused := v.Bool(fleet.SettingProvisionPaused)
	switch r := v.Rollout(); {
	case paused && r != nil && plan.IsStopped(r):
		return s.change(ctx, "The pause has ended, but failures still stop the rollout. "+progressHint, unpause)
	case paused:
		return s.change(ctx, "The rollout is resumed.", unpause)
	case r != nil && len(r.Failures)+len(r.Maintenance.Failures) > 0:
		return s.change(ctx, "The rollout continues despite its failures.", fleet.ResumeRollout(), audit)
	}
	return api.Done{}, api.Refuse("the rollout is not paused", progressHint)
}

// Hold keeps a machine out of rollouts.
func (s *Service) Hold(ctx context.Context, from api.Sender, machine api.MachineRef) (api.Done, error) {
	hold := fleet.Hold(machine.ID, true, from.Key.String(), time.Now().Unix())
	return s.change(ctx, s.name(machine.ID)+" gets no bundles until you release it.", hold)
}

// Release ends a Hold. The answer says if the machine still takes no bundle for another reason.
func (s *Service) Release(ctx context.Context, from api.Sender, machine api.MachineRef) (api.Done, error) {
	m, known := s.node.View().Member(machine.ID)
	obstacle := ""
	if why := m.Deployment.Unable; why != "" {
		obstacle = " It still takes no bundle, because " + why
	}

	if known && !m.Deployment.Held {
		return s.change(ctx, "No operator holds "+s.name(machine.ID)+"."+obstacle)
	}
	release := fleet.Hold(machine.ID, false, from.Key.String(), time.Now().Unix())
	return s.change(ctx, s.name(machine.ID)+" is released."+obstacle, release)
}

// change commits commands in order, and answers with text.
func (s *Service) change(ctx context.Context, text string, commands ...fleet.Command) (api.Done, error) {
	for _, command := range commands {
		if err := s.node.Propose(ctx, command); err != nil {
			return api.Done{}, err
		}
	}
	return api.Done{V: api.DocumentVersion, Text: text, Revision: s.node.View().Revision()}, nil
}

// Reapply asks for m to apply its bundle again. Call it on the leader. It fails if the machine would get no attempt.
func (s *Service) Reapply(ctx context.Context, m fleet.Member, upgrade string, now bool) error {
	v := s.node.View()
	name := s.name(m.ID)

	switch r := v.Rollout(); {
	case r == nil:
		return api.Refuse("no bundle was pushed", "To push one, run: pacectl push FOLDER")
	case m.Deployment.Held:
		return api.Refuse(name+" is held", "To release it, run: pacectl rollout release "+name)
	case v.Bool(fleet.SettingProvisionPaused):
		return api.Refuse("the rollout is paused", "To resume it, run: pacectl rollout resume")
	case r.LeftStage(&m) || r.ReleaseFor(&m).Serial == 0:
		return api.Refuse(name+" is outside the stage, and can apply no other bundle",
			"To include it, run: pacectl rollout extend "+name)
	case !r.ReleaseFor(&m).RunsOn(&m):
		return api.Refuse("the bundle has no script for the system of "+name, "Add one, and push again.")
	case plan.BundleFor(v, &m).Serial == 0:
		return api.Refuse("the rollout has stopped before "+name, "To see why, run: pacectl rollout")
	}

	s.editContact(m.ID, func(c *contact) {
		c.stale = true
		c.forgetProblem()
		if upgrade == "" { // Only an operator may end the wait: a machine can make the helper ask for an upgrade.
			c.restsUntil = time.Time{}
		}
	})
	return s.node.Propose(ctx, fleet.Reapply(&m, upgrade, now))
}

// Upgrade has a machine apply the bundle with $PACE_UPGRADE set. Call it on the leader for as long as the machine
// runs another version. requested is false while an earlier request waits. It fails if that request had no effect.
func (s *Service) Upgrade(ctx context.Context, id, version string) (requested bool, err error) {
	m, _ := s.node.View().Member(id)
	deployment := m.Deployment

	switch {
	case deployment.Unable != "":
		return false, errors.New(deployment.Unable)
	case deployment.Upgrade != version:
		return true, s.Reapply(ctx, m, version, false)
	case deployment.Again || deployment.State.Open() || deployment.State == fleet.AttemptDeferred:
		return false, nil
	}
	return false, errors.New(cmp.Or(deployment.Error, "the bundle's apply did not install $PACE_UPGRADE"))
}
