package membership

// This file reports how well a Replica keeps up with the leader, on a voter and on a learner.

import (
	"errors"
	"time"

	"pace-node/internal/fleet/consensus"
)

// LeaderLostAfter is the silence after which the fleet counts as having no leader.
const LeaderLostAfter = 90 * time.Second

// LeaderSilence returns the time since a leader was last heard. It is zero on the leader.
func (r *Replica) LeaderSilence() time.Duration {
	if r.Learner == nil {
		return r.Raft.LastContact()
	}
	// A learner hears of the leader only through the voter that it follows. So count the longer of two silences:
	// that of the voter, and that of the leader as the voter has reported it.
	return max(r.Age(), r.Learner.Status().LeaderSilent)
}

// Age returns the time since a learner last heard from a voter. It is zero on a voter.
func (r *Replica) Age() time.Duration {
	if r.Learner == nil {
		return 0
	}
	// Before the first message, Silence returns the longest duration. Count from the replica's opening then.
	return min(r.Learner.Silence(time.Now()), time.Since(r.Opened))
}

// Behind returns how many changes a voter has reported that this replica does not have yet.
func (r *Replica) Behind() uint64 {
	if r.Learner != nil {
		return r.Learner.Stats().Lag
	}

	// Raft's heartbeats do not say how far the log is committed. So use the revision that each voter reported in its
	// Hello, with which it introduced itself on the session. checkHello leaves out voters of another fleet or recovery.
	// The leader never counts as behind.
	applied := r.View().Revision()
	newest := applied
	for _, session := range r.manager.VoterSessions() {
		hello := session.Hello()
		if !r.Raft.IsLeader() && r.manager.checkHello(session) == nil {
			newest = max(newest, hello.Revision)
		}
	}
	return newest - applied
}

// ClockOffset returns how far the leader's clock is ahead of this machine's, if that is known.
func (r *Replica) ClockOffset() (offset time.Duration, known bool) {
	if r.Learner != nil {
		return r.Learner.ClockOffset(time.Now())
	}
	if session := r.manager.Hub.ByKey(r.manager.Status().Leader.Key); session != nil && session.HasHello() {
		return session.ClockOffset(), true
	}
	return 0, false
}

// NeedsUpgrade reports whether the replica has stopped at a change in a newer format.
func (r *Replica) NeedsUpgrade() bool {
	if r.Learner != nil {
		return r.Learner.Status().Frozen
	}
	return errors.Is(r.Raft.Err(), consensus.ErrFormatNewer)
}

// WriteErr returns why a voter cannot write its log, or nil.
func (r *Replica) WriteErr() error {
	if r.Raft == nil {
		return nil
	}
	return r.Raft.WriteErr()
}
