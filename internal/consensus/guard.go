package consensus

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"pace-node/internal/fleet"
	"pace-node/internal/wire"
)

const (
	// ceilingStep is more than any honest voter can miss: one election or entry a second for 136 years.
	ceilingStep = 1 << 32
	// refusalLogEvery rate-limits the warning about refused messages.
	refusalLogEvery = 10 * time.Minute
)

// ceiling limits a counter that another voter proposes, so that the counter can never overflow.
//
// A fixed limit would not help: an attacker would jump to it, and the next honest election would be refused.
// So a value over the limit raises it by one step, at most once a second. Honest voters always catch up that way.
type ceiling struct {
	mu           sync.Mutex
	start, steps uint64
	raised       time.Time
}

func (c *ceiling) check(name string, value uint64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	needed := (max(value, c.start) - c.start) / ceilingStep
	if needed > c.steps && time.Since(c.raised) >= time.Second {
		c.steps, c.raised = c.steps+1, time.Now()
	}
	if needed > c.steps {
		return fmt.Errorf("implausible %s %d", name, value)
	}
	return nil
}

// guard validates messages from other voters. Raft stores them unchecked, and panics on some at every later start.
// It cannot detect a well-formed lie.
type guard struct {
	c           *Consensus
	snapshots   raft.SnapshotStore
	term, index ceiling

	mu     sync.Mutex
	logged time.Time
}

// allow reports whether raft may see the request. Otherwise it answers with an error.
func (g *guard) allow(rpc *raft.RPC) bool {
	err := g.check(rpc)
	if err == nil {
		return true
	}
	if errors.Is(err, fleet.ErrFormatNewer) {
		g.c.fsm.stopForFormat(err) // Nothing is stored, so a restart undoes a false claim.
	} else {
		g.warn(err)
	}
	rpc.Respond(nil, err)
	return false
}

func (g *guard) warn(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if time.Since(g.logged) >= refusalLogEvery {
		g.logged = time.Now()
		g.c.cfg.Logger.Warn("Refused an invalid message from another voter, which may be broken or compromised",
			"error", fmt.Sprintf("%.200s", err))
	}
}

func (g *guard) check(rpc *raft.RPC) error {
	switch r := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		return cmp.Or(g.term.check("term", r.Term), checkEntries(r))
	case *raft.RequestPreVoteRequest:
		return g.term.check("term", r.Term)
	case *raft.RequestVoteRequest:
		//lint:ignore SA1019 a hostile voter can still send this field
		if max(len(r.Addr), len(r.Candidate)) > wire.MaxID { // Raft stores one of them as its vote.
			return errors.New("the candidate's id is too long")
		}
		return g.term.check("term", r.Term)
	case *raft.InstallSnapshotRequest:
		if err := g.checkSnapshotHeader(r); err != nil {
			return err
		}
		state, err := io.ReadAll(rpc.Reader) // The transport limits it to r.Size.
		if err == nil {
			_, err = restoreFleet(state, g.c.cfg.Cluster)
		}
		rpc.Reader = bytes.NewReader(state)
		return err
	}
	return nil
}

func checkEntries(r *raft.AppendEntriesRequest) (err error) {
	for i, e := range r.Entries {
		switch {
		case e == nil:
			err = errors.New("it is empty")
		case e.Index != r.PrevLogEntry+1+uint64(i) || e.Term > r.Term:
			err = errors.New("its index or term is out of order")
		case len(e.Data) > fleet.MaxCommand:
			err = errors.New("it is too large")
		case e.Type == raft.LogCommand:
			_, err = fleet.DecodeCommand(e.Data)
		case e.Type == raft.LogConfiguration:
			err = checkConfiguration(e.Data)
		case e.Type != raft.LogNoop && e.Type != raft.LogBarrier:
			err = fmt.Errorf("unknown type %d", e.Type)
		}
		if err != nil {
			return fmt.Errorf("log entry %d: %w", r.PrevLogEntry+1+uint64(i), err)
		}
	}
	return nil
}

func (g *guard) checkSnapshotHeader(r *raft.InstallSnapshotRequest) error {
	switch own, err := g.snapshots.List(); {
	case err != nil:
		return err
	case r.Size > fleet.MaxSnapshot:
		return fleet.ErrSnapshotSize
	case r.SnapshotVersion != raft.SnapshotVersionMax || r.LastLogTerm > r.Term,
		r.ConfigurationIndex > r.LastLogIndex || len(r.Configuration) > fleet.MaxCommand:
		return errors.New("invalid snapshot header")
	case len(own) > 0 && r.LastLogIndex < own[0].Index: // The log entries that follow it may be deleted already.
		return errors.New("the snapshot is older than this voter's")
	}
	return cmp.Or(g.term.check("term", r.Term), g.index.check("index", r.LastLogIndex),
		checkConfiguration(r.Configuration))
}

func checkConfiguration(data []byte) (err error) {
	defer func() {
		if recover() != nil { // Raft's decoder reports errors by panicking.
			err = errors.New("the list of voters cannot be decoded")
		}
	}()
	seen, hasVoter := map[raft.ServerID]bool{}, false
	for _, s := range raft.DecodeConfiguration(data).Servers {
		if !wire.ValidID(string(s.ID)) || string(s.Address) != string(s.ID) || seen[s.ID] {
			return errors.New("the list of voters has an invalid or repeated id")
		}
		seen[s.ID], hasVoter = true, hasVoter || s.Suffrage == raft.Voter
	}
	if !hasVoter {
		return errors.New("the list of voters is empty")
	}
	return nil
}

// restoreFleet is fleet.Restore for a snapshot that must belong to the given fleet.
func restoreFleet(snapshot []byte, id string) (*fleet.State, error) {
	state, err := fleet.Restore(snapshot)
	if err == nil && state.View().Cluster() != id {
		return nil, fmt.Errorf("the snapshot belongs to fleet %.64q, not %q", state.View().Cluster(), id)
	}
	return state, err
}

// SetHeartbeatHandler implements raft.Transport. Heartbeats bypass Consumer, so they are checked here.
func (t *transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if t.guard.allow(&rpc) {
			handle(rpc)
		}
	})
}

// RequestVote implements raft.Transport. It checks the answer, because a candidate adopts the answer's term.
func (t *transport) RequestVote(
	id raft.ServerID, to raft.ServerAddress, r *raft.RequestVoteRequest, answer *raft.RequestVoteResponse,
) error {
	if err := t.NetworkTransport.RequestVote(id, to, r, answer); err != nil {
		return err
	}
	return t.guard.term.check("term", answer.Term)
}

// RequestPreVote implements raft.WithPreVote, and checks the answer like RequestVote.
func (t *transport) RequestPreVote(
	id raft.ServerID, to raft.ServerAddress, r *raft.RequestPreVoteRequest, answer *raft.RequestPreVoteResponse,
) error {
	if err := t.NetworkTransport.RequestPreVote(id, to, r, answer); err != nil {
		return err
	}
	return t.guard.term.check("term", answer.Term)
}
