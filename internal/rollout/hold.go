package rollout

import (
	"context"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
)

// A hold keeps a machine out of rollouts. There are two kinds:
//   - The fleet's hold is set on a voter, and kept in the fleet's state. The leader grants the machine no attempt.
//   - A local hold is set by the machine's own administrator. See package agent.

// Hold keeps a machine out of rollouts.
func (s *Service) Hold(ctx context.Context, from api.Sender, request api.HoldRequest) (api.Done, error) {
	hold, err := request.Hold(time.Now())
	if err != nil {
		return api.Done{}, err
	}

	text := s.name(request.ID) + " is held until you release it."
	if hold.Until != 0 {
		text = s.name(request.ID) + " is held for " + request.Span() + "."
	}
	// The leader must notice a time limit, to end the hold. Before the first push, a commit alone does not wake it.
	defer s.wakeLeader.Send()
	command := fleet.NewCommand(fleet.SetHold{ID: request.ID, Hold: hold}, from.Key.String(), time.Now().Unix())
	return s.change(ctx, text, command.WithLogin(hold.Login))
}

// Release ends a Hold. The answer says if the machine still takes no bundle for another reason.
func (s *Service) Release(ctx context.Context, from api.Sender, request api.HoldRequest) (api.Done, error) {
	m, known := s.node.View().Member(request.ID)
	name := s.name(request.ID)
	obstacle := ""
	if why := m.Deployment.Unable; why != "" {
		obstacle = " It still takes no bundle, because " + why
	} else if m.Deployment.LocalHold.On {
		obstacle = " It still has a local hold. To end that, run on " + name + ": sudo pacectl release"
	}

	if known && !m.Deployment.Hold.On {
		return s.change(ctx, "The fleet does not hold "+name+"."+obstacle) // Without a command, this commits nothing.
	}
	// SetHold without a hold releases the machine.
	release := fleet.NewCommand(fleet.SetHold{ID: request.ID}, from.Key.String(), time.Now().Unix())
	defer s.cfg.Released(request.ID)
	return s.change(ctx, name+" is released."+obstacle, release)
}

// updateHolds ends the holds whose time is up, and records the local holds that machines have reported.
// willEnd is true if one of the fleet's holds has a time limit, so that the caller must call again.
// It is also true after an error, because the work is unfinished.
func (l *leader) updateHolds(ctx context.Context) (willEnd bool, err error) {
	now := time.Now().Unix()
	var commands []fleet.Command

	l.mu.Lock()
	for m := range l.node.View().ReadMembers() {
		hold := m.Deployment.Hold
		if hold.At(now) != hold { // At returns an empty hold once the time is up.
			commands = append(commands, fleet.Command{Payload: fleet.SetHold{ID: m.ID}, At: now})
		}
		willEnd = willEnd || hold.Until != 0

		// While a machine answers, record the local hold that it reports, so its own clock decides when that hold ends.
		// Otherwise, end the recorded hold by the leader's clock.
		recorded := m.Deployment.LocalHold.Shortened() // This clears Since, which a reported hold does not have.
		local := recorded.At(now)
		if c := l.knownLocked(m.ID); c != nil && c.answers {
			local = c.hold
		}
		if local != recorded {
			command := fleet.Command{Payload: fleet.SetLocalHold{ID: m.ID, Hold: local, Disk: m.Disk()}, At: now}
			commands = append(commands, command.WithLogin(local.Login))
		}
	}
	l.mu.Unlock()

	for _, command := range commands {
		if err := l.node.Propose(ctx, command); err != nil {
			return true, err
		}
		if release, ok := command.Payload.(fleet.SetHold); ok {
			l.cfg.Released(release.ID)
		}
	}
	return willEnd, nil
}

// DescribeLocalHold returns the status of a hold that was set on the machine itself, or nil if it is not on.
func DescribeLocalHold(hold fleet.Hold) *api.HoldStatus { return describeHold(hold, true) }

// describeHold returns the status of a hold, or nil if it is not on.
func describeHold(hold fleet.Hold, local bool) *api.HoldStatus {
	if !hold.On {
		return nil
	}

	status := &api.HoldStatus{Reason: hold.Reason, Login: hold.Login, Local: local}
	if hold.Until != 0 {
		// Show at least one second, because a LeftMS of 0 means that the hold has no time limit.
		status.LeftMS = max(hold.Until-time.Now().Unix(), 1) * 1000
	}
	return status
}

// isHeldLocally reports whether a machine's latest answer had a local hold. The state may not have it yet.
func (l *leader) isHeldLocally(id string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.contactLocked(id).hold.On
}
