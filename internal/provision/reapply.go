package provision

import (
	"context"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/queue"
)

// Reapply answers "pacectl apply": it runs the helper and the bundle again for a machine.
func (s *Service) Reapply(ctx context.Context, from api.Sender, r api.ApplyRequest) (api.Done, error) {
	l, member, err := s.leaderFor(ctx, r.ID)
	if err != nil {
		return api.Done{}, err
	}

	if s.UsesHelper() && !s.HasHelper() { // The operator may have fixed the helper since its last check.
		s.helper.refresh()
		s.Changed()
	}
	s.healthMu.Lock()
	problem := s.voterProblem(s.node.View())
	s.healthMu.Unlock()

	text, err := l.reapply(ctx, member, r)
	if err != nil {
		return api.Done{}, err
	}
	s.audit(ctx, from, fleet.ActionQueueReprovision, r.ID)

	done := api.Done{V: api.DocumentVersion, Text: text, Revision: s.node.View().Revision()}
	if problem != nil { // The bundle runs anyway, because it may be what installs the helper.
		done.Text += " It keeps its old values, because the leader has no working helper."
		done.Incomplete = "no machine gets new values, because the leader cannot provision: " + problem.Error()
	} else if s.HasHelper() && len(s.node.View().Voters()) > 1 { // The helper's data may differ between voters.
		done.HelperVoter = l.name(s.node.ID())
	}
	return done, nil
}

// audit writes an action that has already happened to the fleet's audit log.
// It ignores the cancellation of ctx, so that the sender cannot hide the action by closing its request.
func (s *Service) audit(ctx context.Context, from api.Sender, what, id string) {
	entry := fleet.NewCommand(fleet.AuditMany{What: what, Machines: []string{id}}, from.Key.String(), time.Now().Unix())
	if err := s.node.Propose(context.WithoutCancel(ctx), entry); err != nil {
		s.cfg.Logger.Warn("Cannot record an action. It will be missing from pacectl log", "error", err.Error())
	}
}

// reapply runs the helper again for one machine if there is a helper, and the bundle if there is a bundle.
// It returns a sentence for the operator.
func (l *leader) reapply(ctx context.Context, m fleet.Member, request api.ApplyRequest) (string, error) {
	if m.Deployment.Hold.On {
		return "", api.Refuse(l.name(m.ID)+" is held", "To release it, run: pacectl release "+l.name(m.ID))
	}

	// If there is no bundle for this machine, only the helper runs.
	rollout := l.node.View().Rollout()
	if rollout == nil { // Nothing was ever pushed.
		return l.reprovision(m.ID)
	}
	push := rollout.NewestFor(&m)
	hasBundle := push != nil && push.RunsOn(&m)
	if l.HasHelper() && !hasBundle {
		return l.reprovision(m.ID)
	}

	// Run the helper if there is one, and the bundle. If the machine has neither, Rollout.Reapply refuses and says why.
	if l.HasHelper() {
		if _, err := l.reprovision(m.ID); err != nil {
			return "", err
		}
	}
	text := l.name(m.ID) + " will apply its configuration again."
	if why := m.Deployment.Unable; why != "" {
		text += " For now it cannot, because " + why
	}
	if err := l.cfg.Rollout.Reapply(ctx, m, request); err != nil {
		return "", err
	}
	return text, nil
}

// reprovision queues a machine for the helper, even if the machine is already configured.
// It commits the machine's queue record to the fleet's state, so that the next leader honors the request too.
func (l *leader) reprovision(id string) (string, error) {
	switch {
	case !l.HasHelper():
		return "", api.Refuse("there is nothing to apply: the fleet has no bundle, and its leader no working helper",
			"To push a bundle, run: pacectl push FOLDER. "+l.helperAdvice())
	case l.paused():
		return "", api.Refuse(l.name(id)+" was not queued, because the rollout is paused",
			"To resume, run: pacectl rollout resume")
	}

	l.mu.Lock()
	verdict := l.add(queue.Request{ID: id, Source: queue.SourceOperator})
	l.mu.Unlock()

	if err := l.commit(id); err != nil {
		return "", err
	}
	if verdict == queue.RunsAgain {
		return l.name(id) + " is being configured, and will be configured again afterwards.", nil
	}
	return l.name(id) + " is queued to be configured.", nil
}
