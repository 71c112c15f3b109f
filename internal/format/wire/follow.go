package wire

// A learner follows the fleet's state by sending a Follow request to a voter. The voter keeps that stream open, and
// sends a snapshot of the whole state if necessary, and then each change. A change of the state is called a command.
// In this file, a push is one of the voter's messages. It has nothing to do with "pacectl push".
//
// The decoders of pushes end with finishGrowing, which skips extra fields, so a later version may add fields to a push.

// PushKind is the first field of a push.
type PushKind uint8

// The kinds of push.
const (
	PushSnapshot PushKind = iota + 1
	PushCommand
	PushHeartbeat
	PushShortHeartbeat
)

// ReadPushKind returns the kind of an encoded push.
func ReadPushKind(b []byte) (PushKind, error) {
	r := &reader{rest: b}
	kind := PushKind(r.u8())
	if kind < PushSnapshot || kind > PushShortHeartbeat {
		return 0, ErrMalformed
	}
	return kind, nil
}

// SnapshotChunk is one part of a snapshot. The receiver must limit their total to MaxSnapshot.
type SnapshotChunk struct {
	Epoch, Revision uint64
	Index, Count    uint32 // Index starts at 0
	Bytes           []byte
}

// Append encodes the push.
func (c *SnapshotChunk) Append(dst []byte) []byte {
	return appendFields(dst, uint8(PushSnapshot), c.Epoch, c.Revision, c.Index, c.Count, c.Bytes)
}

// DecodeSnapshotChunk is the inverse of Append.
func DecodeSnapshotChunk(b []byte) (SnapshotChunk, error) {
	r := &reader{rest: b}
	r.require(PushKind(r.u8()) == PushSnapshot)
	chunk := SnapshotChunk{
		Epoch:    r.u64(),
		Revision: r.u64(),
		Index:    r.u32(),
		Count:    r.u32(),
		Bytes:    r.bytes(SnapshotChunkSize),
	}
	r.require(chunk.Index < chunk.Count && chunk.Count <= maxSnapshotChunks)
	return finishGrowing(r, chunk)
}

// CommandPush moves a learner's state from revision Prev to Revision.
//
// It either carries one command in Bytes, or stands for several commands that the learner does not need to see,
// such as audit entries or the results of other machines.
// If those commands added or changed learners, Records has the resulting entries for the list of members.
type CommandPush struct {
	Epoch          uint64
	Prev, Revision uint64
	Bytes          []byte
	Records        []byte // empty if Bytes is set
}

// Append encodes the push.
func (c *CommandPush) Append(dst []byte) []byte {
	return appendFields(dst, uint8(PushCommand), c.Epoch, c.Prev, c.Revision, c.Bytes, c.Records)
}

// DecodeCommandPush is the inverse of Append.
func DecodeCommandPush(b []byte) (CommandPush, error) {
	r := &reader{rest: b}
	r.require(PushKind(r.u8()) == PushCommand)
	push := CommandPush{
		Epoch:    r.u64(),
		Prev:     r.u64(),
		Revision: r.u64(),
		Bytes:    r.bytes(MaxCommand),
		Records:  r.bytes(SnapshotChunkSize),
	}
	r.require(len(push.Bytes) == 0 || len(push.Records) == 0)
	return finishGrowing(r, push)
}

// Heartbeat tells a learner that its voter is alive, and which machine leads.
type Heartbeat struct {
	Epoch          uint64
	FleetID        string
	Term           uint64 // raft's term, which rises with each election
	LeaderID       string // empty during an election
	LeaderEndpoint string
	Revision       uint64
	WallMS         uint64 // the voter's clock, in Unix milliseconds
	SilentMS       uint64 // how long the voter has been without a leader
	Digest         []byte // optional: a hash of the state at Revision, with which the learner checks its copy
}

// Append encodes the push.
func (h *Heartbeat) Append(dst []byte) []byte {
	return appendFields(dst, uint8(PushHeartbeat), h.Epoch, h.FleetID, h.Term, h.LeaderID, h.LeaderEndpoint,
		h.Revision, h.WallMS, h.SilentMS, h.Digest)
}

// DecodeHeartbeat is the inverse of Append.
func DecodeHeartbeat(b []byte) (Heartbeat, error) {
	r := &reader{rest: b}
	r.require(PushKind(r.u8()) == PushHeartbeat)
	return finishGrowing(r, Heartbeat{
		Epoch:          r.u64(),
		FleetID:        r.id(),
		Term:           r.u64(),
		LeaderID:       r.text(MaxID), // not r.id, because it may be empty
		LeaderEndpoint: r.endpoint(),
		Revision:       r.u64(),
		WallMS:         r.u64(),
		SilentMS:       r.u64(),
		Digest:         optional(r.optional32()), // nil or exactly 32 bytes
	})
}

// ShortHeartbeat repeats the stream's previous Heartbeat with a new time, and without its digest.
// It is most of what an idle learner receives, so every byte counts.
type ShortHeartbeat struct {
	WallMS uint64 // the voter's clock, in Unix milliseconds
}

// Append encodes the push.
func (h *ShortHeartbeat) Append(dst []byte) []byte {
	return appendFields(dst, uint8(PushShortHeartbeat), h.WallMS)
}

// DecodeShortHeartbeat is the inverse of Append.
func DecodeShortHeartbeat(b []byte) (ShortHeartbeat, error) {
	r := &reader{rest: b}
	r.require(PushKind(r.u8()) == PushShortHeartbeat)
	return finishGrowing(r, ShortHeartbeat{WallMS: r.u64()})
}

// RaftStreamHeader is not a push. It starts each raft connection between two voters.
// Source is the id of the node that dials, and Target is the id of the node that Source wants to reach.
type RaftStreamHeader struct {
	FleetID, Source, Target string
	Epoch                   uint64
}

// Append encodes the header.
func (h *RaftStreamHeader) Append(dst []byte) []byte {
	return appendFields(dst, h.FleetID, h.Source, h.Target, h.Epoch)
}

// DecodeRaftStreamHeader is the inverse of Append.
func DecodeRaftStreamHeader(b []byte) (RaftStreamHeader, error) {
	r := &reader{rest: b}
	return finish(r, RaftStreamHeader{FleetID: r.id(), Source: r.id(), Target: r.id(), Epoch: r.u64()})
}
