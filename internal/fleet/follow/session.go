package follow

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/wire"
)

var (
	errRemoved  = errors.New("this machine was removed from its fleet")
	errInvalid  = errors.New("the voter sent invalid data")
	errDiverged = errors.New("this machine's state differs from the voter's")
)

// Subscribe verifies a voter's key and sends it a Follow request. next returns each push.
// Both may return a *wire.Error. When ctx ends, they must return and the stream must close.
type Subscribe func(context.Context, fleet.Member, wire.FollowRequest) (next func() ([]byte, error), err error)

// session is a learner's end of one stream.
type session struct {
	*Learner
	voter   fleet.Member
	started time.Time
	heard   bool // a push has arrived

	// Pushes change staged. It becomes the learner's state only when publish accepts it.
	staged  fleet.State
	changed fleet.Changed   // since the last publish
	verify  *wire.Heartbeat // has the digest that staged must reach
	chunks  []byte
}

// run reads pushes until the stream ends or another voter should be tried. It always returns the reason.
func (s *session) run(ctx context.Context, subscribe Subscribe) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(SilenceLimit, func() { cancel(errors.New("the voter does not answer")) })
	defer watchdog.Stop()

	request := wire.FollowRequest{Epoch: s.Epoch(), Revision: s.View().Revision()}
	if s.diverged {
		request.Revision = 0
	}
	next, err := subscribe(ctx, s.voter, request)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}

	for s.started = time.Now(); ; watchdog.Reset(SilenceLimit) {
		push, err := next()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err == nil {
			err = s.handle(push)
		}
		if errors.Is(err, fleet.ErrFormatNewer) {
			s.freeze(err)
		} else if err != nil {
			return err
		}
	}
}

func (s *session) handle(push []byte) error {
	if !s.heard {
		if n := len(s.followed); n > 0 && s.followed[n-1] != s.voter.ID {
			s.switches.Add(1)
		}
		others := slices.DeleteFunc(s.followed, func(id string) bool { return id == s.voter.ID })
		s.followed, s.heard = append(others, s.voter.ID), true
	}
	s.setStatus(func(st *Status) { st.Following, st.Heard, st.NotMember = s.voter.ID, time.Now(), false })

	switch kind, _ := wire.ReadPushKind(push); {
	case kind == wire.PushHeartbeat:
		return s.heartbeat(push)
	case s.Status().Frozen:
		return nil
	case kind == wire.PushCommand:
		return s.command(push)
	default:
		return s.chunk(push)
	}
}

func (s *session) heartbeat(push []byte) error {
	h, err := wire.DecodeHeartbeat(push)
	if err != nil || h.FleetID != s.cfg.FleetID || h.Epoch != s.Epoch() {
		return errInvalid
	}
	silent := time.Duration(min(h.SilentMS, math.MaxInt32)) * time.Millisecond
	s.setStatus(func(st *Status) {
		st.VoterRevision, st.LeaderSilent = h.Revision, silent
		st.voterClock, st.heartbeatAt = time.UnixMilli(int64(h.WallMS)), time.Now()
		if h.LeaderID != "" {
			st.LeaderID, st.LeaderEndpoint, st.Term = h.LeaderID, h.LeaderEndpoint, h.Term
		}
	})

	if s.unsaved && time.Since(s.savedAt) >= saveEvery {
		s.save()
	}
	if len(h.Digest) > 0 {
		s.verify = &h
		return s.publish()
	}

	// Stay for a while in any case. If no voter has a leader, learners would otherwise keep switching.
	if silent >= HeartbeatEvery && time.Since(s.started) >= SilenceLimit && len(s.Voters()) > 1 {
		return errors.New("the voter has no leader")
	}
	return nil
}

func (s *session) command(push []byte) error {
	c, err := wire.DecodeCommandPush(push)
	switch {
	case err != nil || c.Epoch != s.Epoch() || c.Revision <= c.Prev || c.Prev == 0:
		return errInvalid
	case c.Prev != s.staged.View().Revision():
		return errDiverged
	case len(c.Bytes) == 0:
		s.staged.Skip(c.Revision - c.Prev)
	default:
		result, err := s.staged.Apply(c.Bytes)
		if err != nil {
			return fmt.Errorf("%w: %w", errInvalid, err)
		}
		s.changed |= result.Changed
	}
	return s.publish()
}

// chunk collects a snapshot. The snapshot's own checksum detects missing or repeated chunks.
func (s *session) chunk(push []byte) error {
	c, err := wire.DecodeSnapshotChunk(push)
	if err != nil {
		return errInvalid
	}
	if len(s.chunks)+len(c.Bytes) > wire.MaxSnapshot {
		return fmt.Errorf("%w: the snapshot is too large", errInvalid)
	}
	if s.chunks = append(s.chunks, c.Bytes...); c.Index+1 < c.Count {
		return nil
	}

	state, err := fleet.Restore(s.chunks)
	if s.chunks = nil; err != nil {
		return fmt.Errorf("%w: %w", errInvalid, err)
	}
	s.staged, s.changed, s.diverged, s.verify = *state, ^fleet.Changed(0), false, nil
	s.snapshots.Add(1)
	return s.publish()
}

// publish makes staged the learner's state, once it is verified and not older than that state or the approval.
func (s *session) publish() error {
	old, view := s.View(), s.staged.View()
	if view.FleetID() != s.cfg.FleetID || view.Epoch() != s.Epoch() || len(view.Voters()) == 0 {
		return errInvalid // Only this machine's administrator may change its epoch.
	}
	if s.verify != nil {
		if view.Revision() < s.verify.Revision {
			return nil
		}
		if digest := view.Digest(); !bytes.Equal(digest[:], s.verify.Digest) {
			return errDiverged
		}
		s.verify = nil
	}
	if view.Revision() < max(old.Revision(), s.seed.Revision) {
		return nil
	}

	// Save at once what a crash must not undo: whom this machine trusts, and its own place in the fleet.
	before, _ := old.Member(s.cfg.Self)
	self, _ := view.Member(s.cfg.Self)
	newVoters := !slices.EqualFunc(s.Voters(), view.Voters(), func(a, b fleet.Member) bool {
		return a.ID == b.ID && a.Key == b.Key && a.Endpoints == b.Endpoints
	})
	s.state = s.staged
	s.unsaved = s.unsaved || s.changed&^fleet.ChangedProvision != 0
	if newVoters || self.Role != before.Role || s.changed&(fleet.ChangedRevocations|fleet.ChangedMerging) != 0 {
		s.save()
	}
	s.changed = 0

	s.view.Store(view)
	s.updates.Send()
	if old.Revision() == 0 {
		s.log.At(slog.LevelDebug, "state", "Received the fleet's state", "event", "state-applied", "voter", s.voter.ID)
	}

	voter, _ := view.ByKey(s.voter.Key)
	switch _, revoked := view.Revoked(s.cfg.Key); {
	case self.Key != s.cfg.Key:
		return s.removed(revoked)
	case voter.Role != fleet.RoleVoter:
		return errors.New("the machine is no longer a voter")
	}
	return nil
}
