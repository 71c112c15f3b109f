package consensus

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/limit"
)

// ceilingStep is more than any honest voter can miss: one election or entry a second for 136 years.
const ceilingStep = 1 << 32

// ceiling limits a counter that another voter proposes, so that the counter can never overflow.
// The counter is raft's term or log index. At first, it must stay below start + ceilingStep.
//
// The limit cannot be fixed. Say a hacked birch proposes the highest term that is allowed. The next honest election
// needs a higher term, which alder would refuse for ever.
// So a value over the limit raises the limit by one step, at most once a second. The honest election then passes,
// but birch needs 136 years to reach an overflow.
type ceiling struct {
	mu     sync.Mutex
	start  uint64 // for the term, its value when the store was opened; for the log index, 0
	steps  uint64 // how often the limit was raised
	raised time.Time
}

// check returns an error if value is over the limit, after raising the limit if that is due.
func (c *ceiling) check(name string, value uint64) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	growth := max(value, c.start) - c.start
	stepsNeeded := growth / ceilingStep
	if stepsNeeded > c.steps && time.Since(c.raised) >= time.Second {
		c.steps++
		c.raised = time.Now()
	}

	if stepsNeeded > c.steps {
		return fmt.Errorf("implausible %s %d", name, value)
	}
	return nil
}

// validator checks messages from other voters before raft sees them. Raft stores messages unchecked.
// One malformed message in the store could then make raft panic at every later start.
// The validator cannot detect a message that is well-formed but false.
type validator struct {
	fsm         *fsm
	snapshots   raft.SnapshotStore
	log         *limit.Log
	term, index ceiling
	forgotten   logEnd // see Forget
}

func newValidator(f *fsm, snapshots raft.SnapshotStore, term uint64) *validator {
	return &validator{fsm: f, snapshots: snapshots, log: limit.NewLog(f.cfg.Logger), term: ceiling{start: term}}
}

// blamelessError is a reason to refuse a request that an honest voter can send. The sender logs it, and retries.
type blamelessError struct{ error }

// refuse answers a request that check has failed with err.
func (v *validator) refuse(rpc *raft.RPC, err error) {
	if errors.Is(err, fleet.ErrFormatNewer) {
		// This version cannot read the fleet's data, so this voter stops voting until its next start.
		// Nothing is stored, so if the sender lied about the format, a restart fixes this voter.
		v.fsm.fail(err)
	} else if _, blameless := errors.AsType[blamelessError](err); !blameless {
		v.log.Warn("invalid", "Refused an invalid message from another voter, which may be broken or compromised",
			"error", fmt.Sprintf("%.200s", err))
	}
	rpc.Respond(nil, err)
}

// check returns why raft must not see a request, or nil. For a snapshot, it replaces rpc.Reader.
func (v *validator) check(rpc *raft.RPC) error {
	switch request := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		if err := v.term.check("term", request.Term); err != nil {
			return err
		}
		return checkEntries(request)
	case *raft.RequestPreVoteRequest:
		if (logEnd{Term: request.LastLogTerm, Index: request.LastLogIndex}).isBefore(v.forgotten) {
			return blamelessError{errOlderThanForgotten}
		}
		return v.term.check("term", request.Term)
	case *raft.RequestVoteRequest:
		// Candidate is deprecated, but a hostile voter can still send it.
		if max(len(request.Addr), len(request.Candidate)) > wire.MaxID { // Raft stores one of them as its vote.
			return errors.New("the candidate's id is too long")
		}
		if (logEnd{Term: request.LastLogTerm, Index: request.LastLogIndex}).isBefore(v.forgotten) {
			return blamelessError{errOlderThanForgotten}
		}
		return v.term.check("term", request.Term)
	case *raft.InstallSnapshotRequest:
		if err := v.checkSnapshotHeader(request); err != nil {
			return err
		}

		// Validating the snapshot consumes it, so raft gets a copy.
		state, err := io.ReadAll(rpc.Reader) // The transport limits it to request.Size.
		if err != nil || int64(len(state)) < request.Size {
			return blamelessError{errors.New("the connection ended before the whole snapshot arrived")}
		}
		_, err = restoreFleet(state, v.fsm.cfg.FleetID)
		rpc.Reader = bytes.NewReader(state)
		return err
	}
	return nil
}

// checkEntries validates the log entries of a request. Their indexes must follow PrevLogEntry without a gap.
// The indexes need no ceiling, because raft refuses the request unless this voter's log has reached PrevLogEntry.
func checkEntries(request *raft.AppendEntriesRequest) error {
	for i, entry := range request.Entries {
		index := request.PrevLogEntry + 1 + uint64(i)
		err := checkEntry(entry, index, request.Term)
		if err == nil && entry.Type == raft.LogCommand {
			_, err = fleet.DecodeCommand(entry.Data) // A command that cannot be decoded would stop this voter.
		}
		if err != nil {
			return fmt.Errorf("log entry %d: %w", index, err)
		}
	}
	return nil
}

// checkEntry validates everything in a log entry that raft itself reads.
func checkEntry(entry *raft.Log, index, maxTerm uint64) error {
	switch {
	case entry == nil:
		return errors.New("it is empty")
	case entry.Index != index || entry.Term > maxTerm:
		return errors.New("its index or term is out of order")
	case len(entry.Data) > fleet.MaxCommand:
		return errors.New("it is too large")
	case len(entry.Extensions) > 0 && !bytes.Equal(entry.Extensions, checksum(entry.Data)):
		// Consensus.Apply puts a checksum into Extensions, because the log's database, bbolt, has none for data.
		// The entries that raft creates itself, such as a new list of voters, have no checksum.
		return errors.New("its checksum is wrong")
	}

	switch entry.Type {
	case raft.LogConfiguration:
		return checkConfiguration(entry.Data)
	case raft.LogCommand, raft.LogNoop, raft.LogBarrier:
		return nil
	}
	return fmt.Errorf("unknown type %d", entry.Type)
}

func (v *validator) checkSnapshotHeader(request *raft.InstallSnapshotRequest) error {
	own, err := v.snapshots.List() // this voter's snapshots, newest first
	if err != nil {
		return blamelessError{err}
	}

	// A snapshot cannot end in a later term than its sender's. Its list of voters cannot be newer than its last entry.
	inOrder := request.LastLogTerm <= request.Term && request.ConfigurationIndex <= request.LastLogIndex
	readable := request.SnapshotVersion == raft.SnapshotVersionMax && len(request.Configuration) <= fleet.MaxCommand
	switch {
	case request.Size > fleet.MaxSnapshot:
		return fleet.ErrSnapshotSize
	case !readable || !inOrder:
		return errors.New("invalid snapshot header")
	case len(own) > 0 && request.LastLogIndex < own[0].Index:
		// The log entries that follow the older snapshot may be deleted already.
		// An honest voter's snapshot can arrive this late after a partition or a pause.
		return blamelessError{errors.New("the snapshot is older than this voter's")}
	}

	if err := v.term.check("term", request.Term); err != nil {
		return err
	}
	if err := v.index.check("index", request.LastLogIndex); err != nil {
		return err
	}
	return checkConfiguration(request.Configuration)
}

// checkConfiguration validates an encoded raft configuration, which is raft's list of servers.
func checkConfiguration(data []byte) (err error) {
	defer func() {
		if recover() != nil { // Raft's decoder reports errors by panicking.
			err = errors.New("the list of voters cannot be decoded")
		}
	}()

	seen := map[raft.ServerID]bool{}
	hasVoter := false
	for _, server := range raft.DecodeConfiguration(data).Servers {
		// A server's address is its machine id; see Layer.
		valid := wire.ValidID(string(server.ID)) && string(server.Address) == string(server.ID)
		if !valid || seen[server.ID] {
			return errors.New("the list of voters has an invalid or repeated id")
		}
		seen[server.ID] = true
		if server.Suffrage == raft.Voter {
			hasVoter = true
		}
	}

	if !hasVoter {
		return errors.New("the list of voters is empty")
	}
	return nil
}
