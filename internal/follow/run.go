package follow

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/limit"
	"pace-node/internal/wire"
)

// reconnect has much jitter, so that a restarted voter does not get a thousand handshakes in one second.
var reconnect = limit.Backoff{First: 2 * time.Second, Max: 30 * time.Second, Jitter: 0.75}

// Run follows one voter at a time. It returns when ctx ends, after Close, or with ErrForgotten.
func (l *Learner) Run(ctx context.Context, dial Dial) error {
	l.running.Lock()
	defer l.running.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.closed, cancel)()
	defer func(opened *fleet.View) {
		if l.View() != opened {
			l.save()
		}
	}(l.View())

	var tried []string // the voters dialled in this round
	var previous string
	var diverged bool
	for failures := 1; l.closed.Err() == nil; failures++ {
		s := &session{Learner: l, voter: l.nextVoter(&tried), previous: previous, staged: l.state}
		err := l.handleRefusal(s.voter, s.run(ctx, dial, diverged))
		l.setStatus(func(st *Status) { st.Following, st.LastError = "", wire.Printable(err.Error()) })
		if errors.Is(err, ErrForgotten) {
			return err
		}

		diverged = errors.Is(err, errDiverged) || diverged && !s.replaced
		previous = s.previous
		if s.healthy && !errors.Is(err, errInvalid) {
			failures, tried = 1, []string{s.voter.ID}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(reconnect.Delay(failures, l.cfg.Rand())):
		}
	}
	return context.Canceled
}

// nextVoter picks a voter that is not in tried, and adds it. It prefers the leader, which has each commit first.
func (l *Learner) nextVoter(tried *[]string) fleet.Member {
	wasTried := func(m fleet.Member) bool { return slices.Contains(*tried, m.ID) }
	voters := slices.DeleteFunc(slices.Clone(l.Voters()), wasTried)
	if len(voters) == 0 {
		voters, *tried = l.Voters(), nil
	}
	i := slices.IndexFunc(voters, func(m fleet.Member) bool { return m.ID == l.Status().LeaderID })
	if i < 0 {
		i = int(l.cfg.Rand() * float64(len(voters)))
	}
	*tried = append(*tried, voters[i].ID)
	return voters[i]
}

// handleRefusal acts on err if it is a voter's error frame.
func (l *Learner) handleRefusal(voter fleet.Member, err error) error {
	refusal, ok := errors.AsType[*wire.Error](err)
	if !ok {
		return err
	}
	if l.cfg.OnRefused != nil {
		l.cfg.OnRefused(voter.ID, refusal)
	}
	switch refusal.Code {
	case wire.CodeRevoked:
		revision, _ := strconv.ParseUint(refusal.Text, 10, 64)
		return l.removed(revision, true)
	case wire.CodeNewerFormat:
		l.freeze(err)
	}
	return err
}

func (l *Learner) removed(revision uint64, revoked bool) error {
	if l.cfg.OnForgotten != nil {
		l.cfg.OnForgotten(revision, revoked)
	}
	return ErrForgotten
}

// freeze keeps the state as it is until the next start. The learner stays connected, so that an upgrade can reach it.
func (l *Learner) freeze(err error) {
	if l.Status().Frozen {
		return
	}
	l.setStatus(func(s *Status) { s.Frozen = true })
	l.log.Warn("format", "The fleet uses a newer data format. To get updates again, upgrade pace-node", "error", err)
	if l.cfg.OnFormatNewer != nil {
		l.cfg.OnFormatNewer(err)
	}
}
