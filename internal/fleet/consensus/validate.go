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
	"pace-node/internal/limit"
	"pace-node/internal/wire"
)

// ceilingStep is more than any honest voter can miss: one election or entry a second for 136 years.
const ceilingStep = 1 << 32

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

// validator checks messages from other voters. Raft stores them unchecked, and panics on some at every later start.
// It cannot detect a well-formed lie.
type validator struct {
	fsm         *fsm
	snapshots   raft.SnapshotStore
	log         *limit.Log
	term, index ceiling
}

func newValidator(f *fsm, snapshots raft.SnapshotStore, term uint64) *validator {
	return &validator{fsm: f, snapshots: snapshots, log: limit.NewLog(f.cfg.Logger), term: ceiling{start: term}}
}

// allow reports whether raft may see the request. Otherwise it answers with an error.
func (v *validator) allow(rpc *raft.RPC) bool {
	err := v.check(rpc)
	if err == nil {
		return true
	}
	if errors.Is(err, fleet.ErrFormatNewer) {
		v.fsm.fail(err) // Nothing is stored, so a restart undoes a false claim.
	} else {
		v.log.Warn("invalid", "Refused an invalid message from another voter, which may be broken or compromised",
			"error", fmt.Sprintf("%.200s", err))
	}
	rpc.Respond(nil, err)
	return false
}

func (v *validator) check(rpc *raft.RPC) error {
	switch r := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		return cmp.Or(v.term.check("term", r.Term), checkEntries(r))
	case *raft.RequestPreVoteRequest:
		return v.term.check("term", r.Term)
	case *raft.RequestVoteRequest:
		//lint:ignore SA1019 a hostile voter can still send this field
		if max(len(r.Addr), len(r.Candidate)) > wire.MaxID { // Raft stores one of them as its vote.
			return errors.New("the candidate's id is too long")
		}
		return v.term.check("term", r.Term)
	case *raft.InstallSnapshotRequest:
		if err := v.checkSnapshotHeader(r); err != nil {
			return err
		}
		state, err := io.ReadAll(rpc.Reader) // The transport limits it to r.Size.
		if err == nil {
			_, err = restoreFleet(state, v.fsm.cfg.FleetID)
		}
		rpc.Reader = bytes.NewReader(state)
		return err
	}
	return nil
}

func checkEntries(r *raft.AppendEntriesRequest) error {
	for i, e := range r.Entries {
		index := r.PrevLogEntry + 1 + uint64(i)
		err := checkEntry(e, index, r.Term)
		if err == nil && e.Type == raft.LogCommand {
			_, err = fleet.DecodeCommand(e.Data)
		}
		if err != nil {
			return fmt.Errorf("log entry %d: %w", index, err)
		}
	}
	return nil
}

// checkEntry validates everything in a log entry that raft itself reads.
func checkEntry(e *raft.Log, index, maxTerm uint64) error {
	switch {
	case e == nil:
		return errors.New("it is empty")
	case e.Index != index || e.Term > maxTerm:
		return errors.New("its index or term is out of order")
	case len(e.Data) > fleet.MaxCommand:
		return errors.New("it is too large")
	case len(e.Extensions) > 0 && !bytes.Equal(e.Extensions, checksum(e.Data)): // bbolt has no checksums for data.
		return errors.New("its checksum is wrong")
	case e.Type == raft.LogConfiguration:
		return checkConfiguration(e.Data)
	case e.Type != raft.LogCommand && e.Type != raft.LogNoop && e.Type != raft.LogBarrier:
		return fmt.Errorf("unknown type %d", e.Type)
	}
	return nil
}

func (v *validator) checkSnapshotHeader(r *raft.InstallSnapshotRequest) error {
	switch own, err := v.snapshots.List(); {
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
	return cmp.Or(v.term.check("term", r.Term), v.index.check("index", r.LastLogIndex),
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
